//! The phase of every pod with up to two init containers, up to one sidecar and one or two app containers.

use husk_core::phase::{PhaseInput, phase};
use husk_core::spec::{ContainerSpec, PodSpec, RestartPolicy};
use husk_core::status::{ContainerState, ContainerStatus, Phase, Terminated};
use husk_core::statuses::Statuses;
use husk_core::time::Instant;

use super::{POLICIES, container, sidecar};

/// The lifecycle stage of a container.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Is {
    /// Not started yet.
    Waiting,
    /// Running, but not yet started up (sidecars only).
    Starting,
    Running,
    /// Exited with this code.
    Ended(i32),
    /// Exited with this code and waiting to restart.
    Restarting(i32),
}

#[derive(Clone, Debug)]
struct Case {
    policy: RestartPolicy,
    /// Each init container's own policy, if any, and its stage.
    init: Vec<(Option<RestartPolicy>, Is)>,
    sidecar: Option<Is>,
    /// Whether the sidecar comes before the init containers.
    sidecar_first: bool,
    apps: Vec<(Option<RestartPolicy>, Is)>,
    /// Whether the pod is terminal: deleted, evicted or past its deadline.
    terminal: bool,
    /// Whether it is a static pod.
    is_static: bool,
}

impl Case {
    /// Returns true if a container with policy `own_policy` restarts after this exit code ("Container restart policy").
    fn restarts_after(&self, own_policy: Option<RestartPolicy>, code: i32) -> bool {
        match own_policy.unwrap_or(self.policy) {
            RestartPolicy::Always => true,
            RestartPolicy::OnFailure => code != 0,
            RestartPolicy::Never => false,
        }
    }

    fn initialized(&self) -> bool {
        self.init.iter().all(|(_, stage)| matches!(stage, Is::Ended(0)))
    }

    /// Returns true if any app container has been started.
    fn apps_started(&self) -> bool {
        self.apps.iter().any(|(_, stage)| *stage != Is::Waiting)
    }

    /// Returns true if the case is reachable. "Init containers": each runs to success in order, then the app containers
    /// start. "Sidecar containers": the next container starts once the sidecar has started. Only a container that
    /// restarts can be waiting to restart.
    fn is_reachable(&self) -> bool {
        let up = matches!(self.sidecar, None | Some(Is::Running | Is::Ended(_) | Is::Restarting(_)));
        let init_started = self.init.iter().any(|(_, stage)| *stage != Is::Waiting);
        let in_order = self.init.windows(2).all(|pair| matches!(pair[0].1, Is::Ended(0)) || pair[1].1 == Is::Waiting);
        let sidecar_in_turn = self
            .sidecar
            .is_none_or(|stage| stage == Is::Waiting || if self.sidecar_first { true } else { self.initialized() });
        // An init container never restarts after exit code 0, and a container that does not restart is never waiting
        // to.
        let init_waits = |(own_policy, stage): &(Option<RestartPolicy>, Is)| match stage {
            Is::Restarting(code) => *code != 0 && self.restarts_after(*own_policy, *code),
            _ => true,
        };
        let app_waits = |(own_policy, stage): &(Option<RestartPolicy>, Is)| match stage {
            Is::Restarting(code) => self.restarts_after(*own_policy, *code),
            _ => true,
        };
        in_order
            && sidecar_in_turn
            && self.init.iter().all(init_waits)
            && self.apps.iter().all(app_waits)
            && (!init_started || !self.sidecar_first || up)
            && (!self.apps_started() || (self.initialized() && self.sidecar != Some(Is::Waiting)))
    }

    /// Returns the documented phase. The rules are in order of precedence.
    fn expected(&self) -> Phase {
        // "Init containers": if the policy is Never and an init container fails, the whole pod has failed. PHASE-07.
        if self
            .init
            .iter()
            .any(|(own_policy, stage)| matches!(stage, Is::Ended(code) if *code != 0 && !self.restarts_after(*own_policy, *code)))
        {
            return Phase::Failed;
        }
        // "Pod phase", Pending: one or more containers were not made ready to run. INIT-04: until all init containers
        // succeeded.
        let sidecar_first_time = self.sidecar == Some(Is::Starting) && !self.apps_started();
        let waits = self.sidecar == Some(Is::Waiting) || self.apps.iter().any(|(_, stage)| *stage == Is::Waiting);
        if !self.initialized() || sidecar_first_time || waits {
            return Phase::Pending;
        }
        // Running: at least one container runs. PHASE-07: a started sidecar counts. PHASE-08: nothing terminal while
        // one runs.
        let runs = |stage: Is| matches!(stage, Is::Running | Is::Starting);
        if self.apps.iter().any(|(_, stage)| runs(*stage)) || self.sidecar.is_some_and(runs) {
            return Phase::Running;
        }
        // Running: … or is in the process of restarting. This does not apply to a terminal pod.
        let restarts = |(own_policy, stage): &(Option<RestartPolicy>, Is)| match stage {
            Is::Ended(code) | Is::Restarting(code) => self.restarts_after(*own_policy, *code),
            _ => false,
        };
        // Deletion does not finish a static pod, which exists as long as its file does (PHASE-09; family `phase`,
        // static).
        if (!self.terminal || self.is_static) && self.apps.iter().any(restarts) {
            return Phase::Running;
        }
        // Succeeded: all terminated in success and none will restart. Failed: all terminated, at least one in failure.
        // A container that was waiting to restart when the pod terminated does not count as a success (upstream's
        // recorded vectors, family `phase`).
        let all_succeeded = self.apps.iter().all(|(_, stage)| matches!(stage, Is::Ended(0)));
        if all_succeeded { Phase::Succeeded } else { Phase::Failed }
    }

    fn actual(&self) -> Phase {
        let named = |(index, (own_policy, stage)): (usize, &(Option<RestartPolicy>, Is)), letter: &str| {
            let name = format!("{letter}{index}");
            (container(&name, *own_policy), status(&name, *stage))
        };
        let init = self.init.iter().enumerate().map(|one| named(one, "i"));
        let mut init: Vec<(ContainerSpec, ContainerStatus)> = init.collect();
        if let Some(stage) = self.sidecar {
            let place = if self.sidecar_first { 0 } else { init.len() };
            init.insert(place, (sidecar("s"), status("s", stage)));
        }
        let (init_containers, init): (_, Vec<_>) = init.into_iter().unzip();
        let (containers, app): (_, Vec<_>) = self.apps.iter().enumerate().map(|one| named(one, "a")).unzip();
        let spec = PodSpec { restart_policy: self.policy, init_containers, containers, ..PodSpec::default() };
        phase(PhaseInput {
            spec: &spec,
            statuses: Statuses { init: &init, app: &app },
            is_static: self.is_static,
            terminal: self.terminal,
            initialized: self.apps_started(),
        })
    }
}

fn status(name: &str, stage: Is) -> ContainerStatus {
    let end = |code| Terminated { exit_code: code, ..Terminated::default() };
    let (state, last_state) = match stage {
        Is::Waiting => (ContainerState::default(), None),
        Is::Starting | Is::Running => (ContainerState::Running { started_at: Instant::ZERO }, None),
        Is::Ended(code) => (ContainerState::Terminated(end(code)), None),
        Is::Restarting(code) => (ContainerState::default(), Some(end(code))),
    };
    ContainerStatus {
        name: name.into(),
        state,
        last_state,
        started: stage == Is::Running,
        ..ContainerStatus::default()
    }
}

const STATES: [Is; 6] = [Is::Waiting, Is::Running, Is::Ended(0), Is::Ended(1), Is::Restarting(0), Is::Restarting(1)];

/// Returns the candidate cases.
fn cases() -> impl Iterator<Item = Case> {
    let with = |own_policy: &[Option<RestartPolicy>]| -> Vec<_> {
        own_policy.iter().flat_map(|own_policy| STATES.map(|stage| (*own_policy, stage))).collect()
    };
    let init_one = with(&[None, Some(RestartPolicy::OnFailure), Some(RestartPolicy::Never)]);
    let app_one =
        with(&[None, Some(RestartPolicy::Always), Some(RestartPolicy::OnFailure), Some(RestartPolicy::Never)]);
    let plain = with(&[None]);
    let several = |one: &[(Option<RestartPolicy>, Is)]| -> Vec<Vec<_>> {
        let single = one.iter().map(|a| vec![*a]);
        single.chain(one.iter().flat_map(|a| plain.iter().map(move |b| vec![*a, *b]))).collect()
    };
    let init: Vec<_> = std::iter::once(vec![]).chain(several(&init_one)).collect();
    let apps = several(&app_one);
    let sidecars = STATES.map(Some).into_iter().chain([Some(Is::Starting), None]).collect::<Vec<_>>();
    let frames = POLICIES.into_iter().flat_map(move |policy| {
        let sidecars = sidecars.clone();
        init.clone().into_iter().flat_map(move |init| {
            sidecars.clone().into_iter().flat_map(move |sidecar| {
                let init = init.clone();
                [true, false].into_iter().map(move |sidecar_first| (policy, init.clone(), sidecar, sidecar_first))
            })
        })
    });
    frames.flat_map(move |(policy, init, sidecar, sidecar_first)| {
        let without_apps =
            Case { policy, init, sidecar, sidecar_first, apps: vec![], terminal: false, is_static: false };
        // Most combinations are unreachable regardless of the apps, so skip them early.
        let apps = if without_apps.is_reachable() { apps.clone() } else { vec![] };
        apps.into_iter().flat_map(move |apps| {
            let case = Case { apps, ..without_apps.clone() };
            [(false, false), (true, false), (false, true), (true, true)].map(|(terminal, is_static)| Case {
                terminal,
                is_static,
                ..case.clone()
            })
        })
    })
}

// spec: PHASE-01, PHASE-02, PHASE-03, PHASE-04, PHASE-05, PHASE-07
#[test]
fn phase_matches_documentation_for_all_small_pods() {
    let mut seen = std::collections::BTreeMap::new();
    for case in cases().filter(Case::is_reachable) {
        let expected = case.expected();
        assert_eq!(case.actual(), expected, "{case:#?}");
        *seen.entry(expected.as_str()).or_insert(0) += 1;
    }
    let total: usize = seen.values().sum();
    assert_eq!(seen.len(), 4, "{seen:?}");
    assert!(total > 80_000, "{total} pods only: {seen:?}");
}
