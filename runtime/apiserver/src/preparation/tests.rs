use serde_json::json;

use super::*;

/// The outcome of the attempts that start from now on.
#[derive(Clone, Copy)]
enum Outcome {
    Fails,
    SucceedsAfter(u64),
}

struct Node {
    preparer: Preparer,
    outcome: watch::Sender<Outcome>,
    attempts: watch::Receiver<u32>,
    /// Each successful attempt holds a receiver.
    reservations: watch::Sender<()>,
    references: watch::Sender<u64>,
    connections: watch::Sender<u64>,
}

impl Node {
    fn new(outcome: Outcome) -> Self {
        let (outcome, next) = watch::channel(outcome);
        let (counter, attempts) = watch::channel(0);
        let reservations = watch::Sender::default();
        let references = watch::Sender::default();
        let connections = watch::Sender::default();

        let reserved = reservations.clone();
        let prepare = move |_, _| -> BoxFuture<'static, Result<Box<dyn Send>, String>> {
            counter.send_modify(|count| *count += 1);
            let outcome = *next.borrow();
            let reserved = reserved.clone();

            Box::pin(async move {
                let Outcome::SucceedsAfter(seconds) = outcome else { return Err("missing".into()) };
                pass(seconds).await;
                Ok(Box::new(reserved.subscribe()) as Box<dyn Send>)
            })
        };

        let preparer = Preparer::new(Arc::new(prepare), PathBuf::new(), references.subscribe());
        let preparer = preparer.for_link(connections.subscribe());
        Self { preparer, outcome, attempts, reservations, references, connections }
    }

    fn start(&self) -> Preparation {
        let pod = json!({"spec": {"terminationGracePeriodSeconds": 30}});
        self.preparer.start(Key::new("pods", "default", "meter"), pod, None)
    }
}

async fn pass(seconds: u64) {
    sleep(Duration::from_secs(seconds)).await;
}

#[tokio::test(start_paused = true)]
async fn late_object_is_not_reported() {
    let node = Node::new(Outcome::Fails);
    let preparation = node.start();
    pass(3).await;
    assert_eq!(preparation.stage(), Stage::Running);

    node.outcome.send_replace(Outcome::SucceedsAfter(0));
    node.references.send_replace(1);
    pass(1).await;
    assert_eq!(preparation.stage(), Stage::Ready);
}

#[tokio::test(start_paused = true)]
async fn lasting_failure_is_reported_and_backs_off() {
    let node = Node::new(Outcome::Fails);
    let preparation = node.start();
    pass(7).await;
    assert_eq!(preparation.stage(), Stage::Failed("missing".into()));

    pass(3600).await;
    let attempts = *node.attempts.borrow();
    assert!((15..=17).contains(&attempts), "{attempts}");

    drop(preparation);
    pass(3600).await;
    assert_eq!(*node.attempts.borrow(), attempts);
    assert!(node.preparer.entries.borrow().is_empty());
}

#[tokio::test(start_paused = true)]
async fn changing_objects_cause_one_attempt_per_second() {
    let node = Node::new(Outcome::Fails);
    let _preparation = node.start();

    for change in 0..95 {
        node.references.send_replace(change);
        sleep(Duration::from_millis(100)).await;
    }
    assert_eq!(*node.attempts.borrow(), 10);
}

#[tokio::test(start_paused = true)]
async fn download_after_an_outage_ends_the_failure() {
    let node = Node::new(Outcome::Fails);
    let preparation = node.start();
    pass(200).await;

    node.outcome.send_replace(Outcome::SucceedsAfter(1000));
    node.connections.send_replace(1);
    pass(40).await;
    assert_eq!(preparation.stage(), Stage::Failed("missing".into()));

    pass(10).await;
    assert_eq!(preparation.stage(), Stage::Running);

    pass(955).await;
    assert_eq!(preparation.stage(), Stage::Ready);
}

#[tokio::test(start_paused = true)]
async fn reservation_outlasts_the_old_pod() {
    let node = Node::new(Outcome::SucceedsAfter(1));
    let preparation = node.start();
    pass(3600).await;

    drop(preparation);
    pass(39).await;
    assert_eq!(node.reservations.receiver_count(), 1);

    pass(2).await;
    assert_eq!(node.reservations.receiver_count(), 0);
}
