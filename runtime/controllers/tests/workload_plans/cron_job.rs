use serde_json::{Value, json};

use crate::workload_plans::model::{Model, template, time, with_every_cut, workload};

const SCHEDULED: &str = "batch.kubernetes.io/cronjob-scheduled-timestamp";

fn hourly(spec: Value) -> Value {
    let job = json!({"metadata": {"labels": {"app": "w"}}, "spec": {"template": template("a")}});
    let base = json!({"schedule": "@hourly", "jobTemplate": job, "successfulJobsHistoryLimit": 0, "failedJobsHistoryLimit": 1});
    workload("batch/v1", "CronJob", base, spec)
}

/// Returns the scheduled times of all Jobs that were ever created, in minutes of local time.
fn runs(model: &Model) -> Vec<&str> {
    model.created("Job").iter().map(|job| &job["metadata"]["annotations"][SCHEDULED].as_str().unwrap()[..16]).collect()
}

/// Finishes all running Jobs with the given condition.
fn finish(model: &mut Model, condition: &str) {
    for job in model.status()["active"].as_array().cloned().unwrap_or_default() {
        let (now, conditions) = (model.now.to_string(), [json!({"type": condition, "status": "True"})]);
        let end = (condition == "Complete").then_some(&now);
        let status = json!({"startTime": now, "completionTime": end, "conditions": conditions});
        model.patch(job["name"].as_str().unwrap(), json!({"status": status}));
    }
}

/// Sets the clock to each time, and completes the Jobs that start.
fn visit(model: &mut Model, times: &[&str]) {
    for time in times {
        model.set_clock(time);
        finish(model, "Complete");
    }
}

#[test]
fn each_time_runs_once() {
    with_every_cut(&hourly(json!({})), |model| {
        visit(model, &["2026-01-01T00:59", "2026-01-01T01:00", "2026-01-01T01:30", "2026-01-01T02:00:01"]);
        assert_eq!(runs(model), ["2026-01-01T01:00", "2026-01-01T02:00"]);
        assert_eq!(model.created("Job")[0]["metadata"]["name"], "w-29453820");
        let status = json!({"lastScheduleTime": "2026-01-01T02:00:00Z", "lastSuccessfulTime": "2026-01-01T02:00:01Z"});
        assert_eq!((model.status(), model.timer()), (&status, Some(3599)));
    });
}

#[test]
fn time_zone_applies() {
    let mut model = Model::new(&hourly(json!({"schedule": "0 9 * * *", "timeZone": "Asia/Kolkata"})));
    model.settle();
    assert_eq!(model.wake_at, Some(time("2026-01-01T03:30")));
    model.set_clock("2026-01-01T03:30");
    assert_eq!(model.all("Job")[0]["metadata"]["annotations"][SCHEDULED], "2026-01-01T09:00:00+05:30");
}

#[test]
fn concurrency_policies() {
    for (policy, created, running) in [("Allow", 2, 2), ("Forbid", 1, 1), ("Replace", 2, 1)] {
        with_every_cut(&hourly(json!({"concurrencyPolicy": policy})), |model| {
            model.advance(3600);
            model.advance(3600);
            assert_eq!((runs(model).len(), model.all("Job").len()), (created, running));
            finish(model, "Complete");
            assert_eq!(runs(model), ["2026-01-01T01:00", "2026-01-01T02:00"]);
        });
    }
}

#[test]
fn manual_job_does_not_block_forbid() {
    let mut model = Model::new(&hourly(json!({"concurrencyPolicy": "Forbid"})));
    model.advance(3600);
    model.patch("w-29453820", json!({"metadata": {"annotations": null}}));
    model.advance(3600);
    assert_eq!(model.all("Job").len(), 2);
}

#[test]
fn late_run_is_skipped() {
    let mut model = Model::new(&hourly(json!({"startingDeadlineSeconds": 60})));
    visit(&mut model, &["2026-01-01T01:01:01", "2026-01-01T02:01"]);
    assert_eq!((runs(&model), model.events[0]), (vec!["2026-01-01T02:00"], "MissSchedule"));
}

#[test]
fn suspension_has_no_timer_and_one_late_run() {
    let mut model = Model::new(&hourly(json!({"suspend": true})));
    model.set_clock("2026-01-01T05:30");
    model.assert_idle();
    model.edit(json!({"suspend": false}));
    assert_eq!(runs(&model), ["2026-01-01T05:00"]);
}

#[test]
fn history_keeps_the_newest() {
    with_every_cut(&hourly(json!({"successfulJobsHistoryLimit": 2})), |model| {
        for condition in ["Complete", "Failed", "Complete", "Failed", "Complete"] {
            model.advance(3600);
            finish(model, condition);
        }
        assert_eq!(model.names("Job"), ["w-29453940", "w-29454000", "w-29454060"]);
    });
}

#[test]
fn interval_keeps_its_phase() {
    let mut model = Model::new(&hourly(json!({"schedule": "@every 90m"})));
    visit(&mut model, &["2026-01-01T01:40", "2026-01-01T05:00"]);
    assert_eq!((runs(&model), model.timer()), (vec!["2026-01-01T01:30", "2026-01-01T04:30"], Some(3600)));
}

#[test]
fn unusable_schedule_gives_an_event_and_no_timer() {
    for (spec, reason) in [
        (json!({"schedule": "0 0 30 2 *"}), "InvalidSchedule"),
        (json!({"schedule": "often"}), "UnparseableSchedule"),
        (json!({"timeZone": "Mars/Base"}), "UnknownTimeZone"),
    ] {
        let mut model = Model::new(&hourly(spec));
        model.settle();
        assert_eq!((model.events, model.wake_at, model.writes), (vec![reason], None, 0));
    }
}

#[test]
fn jump_from_1970_runs_once() {
    let mut cron_job = hourly(json!({"schedule": "* * * * *"}));
    cron_job["metadata"]["creationTimestamp"] = "1970-01-01T00:00:00Z".into();
    let mut model = Model::new(&cron_job);
    model.set_clock("2026-06-01T12:00:30");
    assert_eq!((runs(&model), model.timer()), (vec!["2026-06-01T12:00"], Some(30)));
    assert_eq!(model.events, ["TooManyMissedTimes"]);
}

#[test]
fn small_step_back_repeats_nothing() {
    with_every_cut(&hourly(json!({})), |model| {
        visit(model, &["2026-01-01T03:00", "2026-01-01T01:59", "2026-01-01T02:00", "2026-01-01T03:00"]);
        assert_eq!((runs(model), model.timer()), (vec!["2026-01-01T03:00"], Some(3600)));
    });
}

#[test]
fn boot_in_1970_repeats_nothing() {
    with_every_cut(&hourly(json!({})), |model| {
        visit(model, &["2026-01-01T03:00", "1970-01-01T00:00", "1970-01-01T01:00", "2026-01-01T03:10"]);
        visit(model, &["2026-01-01T04:00"]);
        assert_eq!(runs(model), ["2026-01-01T03:00", "1970-01-01T01:00", "2026-01-01T04:00"]);
    });
}

#[test]
fn far_future_does_not_stall() {
    with_every_cut(&hourly(json!({"successfulJobsHistoryLimit": 1})), |model| {
        visit(model, &["2026-01-01T01:00", "2099-01-01T00:00", "2026-01-01T01:10"]);
        assert_eq!(model.timer(), Some(3000));
        visit(model, &["2026-01-01T02:00"]);
        assert_eq!(runs(model), ["2026-01-01T01:00", "2099-01-01T00:00", "2026-01-01T02:00"]);
        assert_eq!(model.names("Job"), ["w-29453880"]);
        assert_eq!(model.status()["lastSuccessfulTime"], "2026-01-01T02:00:00Z");
    });
}

/// Completes the runs of the next `hours` hours, and returns their number.
fn run_hours(model: &mut Model, hours: usize) -> usize {
    let before = runs(model).len();
    for _ in 0..hours {
        model.advance(3600);
        finish(model, "Complete");
    }
    runs(model).len() - before
}

#[test]
fn corrected_clock_skips_no_later_run() {
    for (schedule, wrong, expected) in
        [("@hourly", "2026-01-04T12:00", 120), ("@daily", "2026-01-04T12:00", 5), ("@daily", "2026-01-03T12:00", 5)]
    {
        // The Job from the wrong date fails. If the history keeps it, only its own time is not repeated.
        for kept in [0, 1] {
            let mut model = Model::new(&hourly(json!({"schedule": schedule, "failedJobsHistoryLimit": kept})));
            model.set_clock(wrong);
            finish(&mut model, "Failed");
            model.set_clock("2026-01-01T12:00");
            assert_eq!(run_hours(&mut model, 120), expected - kept, "{schedule} after {wrong}");
            assert_eq!(model.get("w")["metadata"]["annotations"], json!({}));
            assert!(!model.events.contains(&"SkippedRun"));
        }
    }
}

#[test]
fn creation_in_the_future_skips_no_run() {
    for created in ["2026-01-01T20:00:00Z", "2026-01-04T00:00:00Z"] {
        let mut cron_job = hourly(json!({}));
        cron_job["metadata"]["creationTimestamp"] = created.into();
        let mut model = Model::new(&cron_job);
        model.settle();
        assert_eq!(run_hours(&mut model, 2), 2);
        visit(&mut model, &["2026-01-03T12:00"]);
        assert_eq!(runs(&model)[2..], ["2026-01-03T12:00"]);
    }
}

#[test]
fn skipped_run_gives_an_event() {
    for (schedule, times) in [
        ("@hourly", &["2026-01-01T01:30"][..]),
        ("@hourly", &["1970-01-01T00:00", "2026-01-01T02:10"]),
        ("0 3 1 * *", &["2025-12-01T02:00", "2025-12-01T03:00", "2026-01-01T03:00"]),
    ] {
        let mut model = Model::new(&hourly(json!({"schedule": schedule})));
        visit(&mut model, &["2026-01-01T03:00"]);
        visit(&mut model, times);
        assert_eq!(runs(&model).iter().filter(|time| time.starts_with("2026")).count(), 1);
        assert!(model.events.contains(&"SkippedRun"), "{times:?}");
    }
}

#[test]
fn rejected_job_is_retried() {
    let mut model = Model::new(&hourly(json!({})));
    model.rejection = Some("forbidden");
    model.advance(3600);
    assert_eq!(model.writes, 0);
    model.rejection = None;
    model.advance(5);
    assert_eq!(runs(&model), ["2026-01-01T01:00"]);
}
