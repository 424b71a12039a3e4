//! Every name under `husk.dev/`, with its place and its text in `docs/reference/annotations.md`.

/// The place at which a name has an effect.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    Pod,
    /// An annotation of a pod, which applies to one container with the suffix `.CONTAINER`.
    Container,
    Node,
    NodeLabel,
    /// Husk writes the key, so any saved object may have it.
    Written,
    /// It is neither an annotation nor a label.
    Other,
}

/// Defines the table, and keeps the texts out of the product.
macro_rules! keys {
    ($($place:ident { $($($name:literal)|+ => $text:literal,)* })*) => {
        pub(super) const KEYS: &[(Place, &[&str])] = &[$((Place::$place, &[$($($name),+),*])),*];

        #[cfg(test)]
        pub(super) const ROWS: &[(Place, &[&str], &str)] = &[$($((Place::$place, &[$($name),+], $text)),*),*];
    };
}

keys! {
    Pod {
        "trial" => "The time, up to `24h`, for which a [release](../guide/releases.md) must work, by default `60s`. \
            `false` opts it out. Elsewhere, it gives a [single workload](../guide/trials.md) a trial.",
        "trial-deadline" => "The time, up to `24h`, within which it must [begin to work](../guide/releases.md#deadlines)",
        "data-format" => "A number. A node never leaves a release for one with a \
            [lower number](../guide/releases.md#converting-data).",
        "workload" => "The former name of a renamed DaemonSet or Deployment, whose hand-over and trial it continues",
        "hand-over" => "Keeps a deleted pod running [until its successor can start](../guide/fleet.md#the-hand-over). \
            `true` waits 30 s for a successor to appear; a duration of up to `24h` sets that time.",
        "http-concurrency" => "Concurrent requests of each [`wasi:http` server](../guide/networking.md#http-servers): \
            by default 32, at most 1024. Fewer run if they would need more than half of the memory limit.",
        "http-requests-per-instance" => "Requests that one instance handles in succession, by default 1. Reuse is \
            faster, if the program tolerates it.",
        "optional-peripherals" => "`true` starts containers on Linux even while their \
            [peripherals are unavailable](../guide/peripherals.md#availability).",
        "tls" => "A YAML list of the destinations for which [the node adds TLS](../guide/networking.md#tls)",
        "udp" => "A YAML list of the ports with [broadcast or multicast](../guide/networking.md#broadcast-and-multicast)",
    }
    Container {
        "own-commands" => "The [commands](guest-runtime.md#probes-and-hooks) that the guest implements: a \
            comma-separated list, `\"\"` or `\"*\"`. For probes and hooks, the default is inferred.",
        "preopen-order" => "The [order of preopened directories](guest-runtime.md#preopen-order): `RootFirst` or \
            `VolumesFirst`. The default is inferred.",
        "call-stack" => "The size of the [call stack on a microcontroller](../guide/microcontrollers.md#the-call-stack), \
            such as `16Ki`",
    }
    Node {
        "board-id" | "last-boot" => "The microcontroller that gets the pods, and its last reported boot. Its gateway \
            sets both. Remove the first to accept another one.",
        "acknowledge-state-loss" => "The ID of a loss of state. It clears the condition `StateLost`. On a \
            microcontroller, it removes the unknown pods.",
        "settings" => "The Secret with the node's [settings document](../guide/fleet.md#changing-settings)",
        "settings-attempt" => "A number. A higher one makes the node try a reverted document again.",
        "update-url" => "The URL of a [system update](../guide/updates.md) to install",
        "update-stage-only" => "`true` only stages the update. Remove the annotation to switch.",
        "update-allow-downgrade" => "`true` accepts an older version.",
    }
    NodeLabel {
        "runtime" => "`wasm` in a [cluster](../guide/cluster.md#running-pods). By default also a `NoSchedule` taint.",
        "microcontroller" => "`true` on a microcontroller. In a cluster also a `NoSchedule` taint.",
        "gateway" => "The name of a microcontroller's gateway",
        "board" => "The kind of board, such as `raspberry-pi`",
        "system-version" => "The running version, also during a trial, with `_` in place of `+`",
        "committed-version" => "The version that a reset of a board would boot, in the same form",
    }
    Written {
        "manifest" | "manifest-digest" => "The file and the version of an object from a directory or a bundle. Set the \
            first yourself to hand an existing object over to a file.",
        "config.file" | "config.uid" => "A static pod's file and its uid",
        "config.data" => "A stamp that changes with the ConfigMaps and Secrets that a release's pod uses",
        "config.images" => "The digest that binds a bundle's pod to the images that it was shipped with",
        "modules" => "The digests of the modules that `husk apply` has stored",
        "board-bundle" => "The bundle of a microcontroller's pod",
        "claim-deleted" => "The uid of a PersistentVolume's deleted claim",
        "clock-resets" => "The last four large clock jumps that affect a CronJob",
        "unresolved-owner-references" => "References to missing owners, which an upgrade has removed to protect the object",
        "replica" | "created-for-cluster" => "Marks a node's read-only copy of an object of its cluster, and its Namespace",
        "restart-if-evicted" => "Lets the node restart an evicted pod, until the cluster has received the eviction",
        "local-ip" => "A pod's address on its node",
        "held" => "The seconds for which a deleted pod waits for a successor",
        "restored" => "The cause for which a pod runs in place of a failed version. It is also a label.",
        "kept" => "The versions of a held or restored pod's images, ConfigMaps and Secrets",
        "held-pods" => "A Node's restored pods, and those held for over 20 s. The field `duties` has the message of `husk.dev/Working`.",
        "device" => "A Node's keys, CAs and settings, and a random ID that reveals a duplicate name",
        "update-status" | "update-baseline" => "The status of a board's [update](../guide/updates.md), and its digest \
            at the last request",
        "rollout" => "The nodes that wait for a DaemonSet's pod. As a label, it marks the ConfigMaps and Secrets of a release.",
        "rollout-previous" => "The template that a failed `husk fleet rollout -f` restores",
        "rollout-proven" => "Marks a pod that a rollout has seen ready for long enough",
    }
    Other {
        "fuel" => "A resource limit on executed instructions",
        "Committed" => "The pod condition with the result of a [trial](../guide/trials.md)",
        "Working" => "The pod condition that is `False`, with the reason `DutyFailed`, while a running guest \
            reports a failing duty. Otherwise it is absent. Its message and the event `DutyFailed` name \
            the duties. A cluster learns of a failure at once. After eight changes in a row, it learns \
            of the end or of another change only every 10 s, or every 10 minutes on a metered link.",
        "VariablesCurrent" => "The pod condition that is `False`, with the reason `VariablesOutdated`, while a running \
            container has variables whose values have changed in their ConfigMap or Secret. Otherwise it \
            is absent. Its message names the objects. Nothing restarts the pod. Held and restored pods \
            keep their values on purpose, and never have it.",
        "Simulated" => "The condition that is `True` on a node with \
            [simulated peripherals](../guide/peripherals.md#simulated-peripherals), and on a pod whose running \
            containers claim any. Its message names them.",
        "Waiting" => "The pod condition that is `True` while a version on trial does not work, but its predecessor \
            does no better. Otherwise it is absent.",
        "local" => "The provisioner of [claims](../guide/storage.md#claims)",
        "supervisor" => "A kubeconfig extension with the URL of the supervisor of k3s or RKE2",
    }
}
