//! Help text and examples for each subcommand.

/// For `husk get`.
pub(super) const GET: &str = "\
Examples:
  husk get pods
  husk get po web -o yaml
  husk get pods -A -o wide --show-labels
  husk get pods -l app=web -w
  husk get pods --field-selector status.phase=Running -o name
  husk get pods -o jsonpath='{range .items[*]}{.metadata.name}{\"\\n\"}{end}'
  husk get pods -o custom-columns=POD:.metadata.name,IP:.status.podIP
  husk get pod/web cm/settings
  husk get all";

/// For `husk apply`.
pub(super) const APPLY: &str = "\
Manifests are checked first, as by `husk check`. Changing a field that another manager owns, such as one set by `kubectl`,
is a conflict unless --force-conflicts is given.

If a local module has changed, its pods restart. A Pod, Job, ReplicaSet or ReplicationController is then deleted and
created again. The node stores the modules of a Deployment, DaemonSet or StatefulSet, so `kubectl rollout undo` returns
to the earlier code. With --kubeconfig, the modules of all kinds are uploaded.

Examples:
  husk apply -f pod.yaml
  husk apply -f manifests/
  kustomize build . | husk apply -f -
  husk apply -f pod.yaml --dry-run=server";

/// For `husk create`.
pub(super) const CREATE: &str = "\
Examples:
  husk create -f pod.yaml
  husk create -f job.yaml -o name       # print the name generated from metadata.generateName";

/// For `husk describe`.
pub(super) const DESCRIBE: &str = "\
Examples:
  husk describe pod web
  husk describe pods -l app=web
  husk describe node";

/// For `husk logs`.
pub(super) const LOGS: &str = "\
Examples:
  husk logs web
  husk logs deployment/web              # one of its pods
  husk logs web -c sidecar -f
  husk logs web --previous              # the run before the last restart
  husk logs web --tail 20 --since 5m --timestamps
  husk logs -l app=web --all-containers --prefix";

/// For `husk exec`.
pub(super) const EXEC: &str = "\
Exits with the program's exit code.

Examples:
  husk exec web -- ls /data
  husk exec web -c sidecar -- cat /etc/hosts
  echo hello | husk exec -i web -- cat
  husk exec -it web -- sh";

/// For `husk attach`.
pub(super) const ATTACH: &str = "\
Examples:
  husk attach web
  husk attach -it web -c shell";

/// For `husk delete`.
pub(super) const DELETE: &str = "\
Pods terminate gracefully: preStop hooks, TERM to the app containers, then to the sidecars, KILL when the grace period ends.

Examples:
  husk delete pod web
  husk delete -f pod.yaml
  husk delete pods -l app=web --grace-period 5
  husk delete pods --all --wait=false
  husk delete pod web --now";

/// For `husk events`.
pub(super) const EVENTS: &str = "\
Examples:
  husk events
  husk events --for pod/web -w
  husk events -A --types Warning";

/// For `husk timeline`.
pub(super) const TIMELINE: &str = "\
Shows a pod's actual history, in the format of `husk simulate`: phases and conditions, container states, probe results,
how each instance terminated, and events. Times are given by this machine's clock and relative to when the pod was first seen.

The agent keeps a few kilobytes of history in memory for each pod and for the last 64 deleted pods. After the agent restarts,
a timeline starts from the pod's checkpoint; the last line of the table shows since when it is complete.

Examples:
  husk timeline web
  husk timeline web --svg web.svg           one lane per container; hover in a browser for details
  husk timeline web --since 10m             why did it restart just now?
  husk timeline web --previous              what happened to the previous pod of this name?
  husk timeline web -o json | jq '.changes[] | select(.warning)'
  kubectl get --raw /api/v1/namespaces/default/pods/web/timeline";

/// For `husk top`.
pub(super) const TOP: &str = "\
The values come from the agent's metrics API. The command fails if the agent does not collect metrics.

Examples:
  husk top pod
  husk top pod web --containers
  husk top node";

/// For `husk debug`.
pub(super) const DEBUG: &str = "\
The new container shares the pod's network and sees what the target container sees. It stays in the pod's status after it exits.

Examples:
  husk debug web --image busybox -it -- sh
  husk debug web --image busybox --target app -i -- cat /etc/hosts";

/// For `husk wait`.
pub(super) const WAIT: &str = "\
Examples:
  husk wait --for=condition=Ready pod/web
  husk wait --for=condition=Ready=False pod -l app=web --timeout 1m
  husk wait --for=jsonpath='{.status.phase}'=Succeeded pod/job
  husk wait --for=delete pod/web --timeout 60s";
