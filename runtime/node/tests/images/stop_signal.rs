//! The `StopSignal` of an image.

use husk_images::ImagesConfig;

use crate::images::layout::{Layer, Layout};
use crate::images::support::{Observed, TestNode, module};

#[tokio::test(flavor = "multi_thread")]
async fn image_selects_the_stop_signal() {
    for (signal, name, exit_code) in
        [("SIGQUIT", "SIGQUIT", 131), ("2", "SIGINT", 130), ("", "SIGTERM", 143), ("SIGNONSENSE", "SIGTERM", 143)]
    {
        let test_node = TestNode::new();
        let config = format!(r#"{{"config": {{"StopSignal": "{signal}"}}}}"#);
        let layers = [Layer::Module("app.wasm", &module("(loop (br 0))"))];
        Layout::new(&test_node.path("drive/app")).add("1.0", &layers, &config);
        let node = test_node.start_kubelet(ImagesConfig::default().with_source(test_node.path("drive")));
        let updates = node.watch();
        let pod = test_node.apply(&node, "app:1.0", "");
        let mut seen = Observed::new(updates, pod.clone());
        seen.until(Observed::is_running).await;
        let container = pod.logs.keys().next().expect("a container");
        let output = node.logs().output(&pod.uid, container).expect("a known container");
        assert_eq!(output.instances.borrow().last.as_ref().expect("an instance").stop_signal(), name);
        node.delete(&pod.uid, None);
        seen.until(|seen| seen.exit_code().is_some()).await;
        assert_eq!(seen.exit_code(), Some(exit_code), "{signal}");
        node.shutdown().await.expect("clean shutdown");
    }
}
