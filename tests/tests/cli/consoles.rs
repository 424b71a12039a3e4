//! Interactive and scripted access to containers: `husk exec`, `attach` and `debug`, with and without a terminal.

use std::fs::File;
use std::io::{Read, Write, copy};
use std::net::Shutdown;
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread;
use std::time::Duration;

use tempfile::TempDir;

use crate::device::{Device, line_with, until};
use crate::verbs::WEB;

/// Timeout for any wait.
const STUCK: Duration = Duration::from_secs(60);
/// Interval between two lines of input.
const PAUSE: Duration = Duration::from_millis(200);

/// A pod that echoes each line of its input.
const ANSWERS: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: answers}
spec:
  restartPolicy: Never
  terminationGracePeriodSeconds: 1
  containers:
  - name: app
    image: busybox
    command: [sh, -c, "echo up; while read line; do echo got $line; done; echo over >&2"]
    stdin: true
"#;

/// A command that runs in a pseudo-terminal created by `script`.
struct Terminal {
    child: Child,
    keys: ChildStdin,
    screen: Receiver<Vec<u8>>,
    shown: String,
}

impl Terminal {
    fn of(device: &Device, arguments: &str) -> Self {
        let husk = device.command(&[]);
        let line = format!("{} {arguments}", husk.get_program().display());
        let mut script = Command::new("script");
        script
            .args(["-qec", &line, "/dev/null"])
            .envs(husk.get_envs().filter_map(|(name, value)| Some((name, value?))));
        let mut child = script.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("script is installed");
        let (keys, mut output) = (child.stdin.take().expect("piped"), child.stdout.take().expect("piped"));
        let (sender, screen) = channel();
        thread::spawn(move || {
            let mut piece = [0; 1024];
            while let Ok(read @ 1..) = output.read(&mut piece)
                && sender.send(piece[..read].to_vec()).is_ok()
            {}
        });
        Self { child, keys, screen, shown: String::new() }
    }

    fn types(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).expect("it reads");
    }

    /// Waits until this text appears on the screen after the previously awaited text.
    #[track_caller]
    fn shows(&mut self, wanted: &str) {
        while !self.shown.contains(wanted) {
            match self.screen.recv_timeout(STUCK) {
                Ok(piece) => self.shown.push_str(&String::from_utf8_lossy(&piece)),
                Err(error) => panic!("{error}: no {wanted:?} in {:?}", self.shown),
            }
        }
        let place = self.shown.find(wanted).expect("it was found");
        self.shown.drain(..place + wanted.len());
    }

    /// Waits for the command to exit, and returns its exit code and remaining output.
    fn ends(mut self) -> (Option<i32>, String) {
        let code = self.child.wait().expect("it ends").code();
        for piece in self.screen.iter() {
            self.shown.push_str(&String::from_utf8_lossy(&piece));
        }
        (code, self.shown)
    }
}

#[test]
fn interactive_shell_works_in_exec_and_debug() {
    let device = Device::start();
    device.apply(WEB);
    device.ready("web");
    for (arguments, last_word) in [
        ("exec -it web -c app -- sh", "command terminated with exit code 5\r\n"),
        ("debug -it web --image busybox --target app -c looker -- sh", "container looker terminated: Error\r\n"),
    ] {
        let mut terminal = Terminal::of(&device, arguments);
        // The first prompt may have been printed before the client attached.
        terminal.types("echo $((6 * 7)) $PLAIN\r");
        terminal.shows("42 one two\r\n$ ");
        terminal.types("sleep 86400\r");
        terminal.shows("sleep 86400\r\n");
        terminal.types("\x03");
        terminal.shows("^C\r\n$ ");
        terminal.types("exit 5\r");
        let (code, shown) = terminal.ends();
        assert!(shown.ends_with(last_word), "{arguments}: {shown:?}");
        assert_eq!(code, Some(5), "{arguments}");
    }
    let pod = device.json(&["get", "pod", "web"]);
    let looker = &pod["status"]["ephemeralContainerStatuses"][0];
    assert_eq!((looker["name"].as_str(), &looker["state"]["terminated"]["exitCode"]), (Some("looker"), &5.into()));
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 0);
}

#[test]
fn attach_connects_to_container_terminal() {
    let device = Device::start();
    device.apply(&ANSWERS.replace("stdin: true", "stdin: true\n    tty: true"));
    device.ready("answers");
    let mut terminal = Terminal::of(&device, "attach -it answers");
    terminal.shows("If you don't see a command prompt, try pressing enter.");
    // A ready container may not have printed its first line yet. That line precedes the first answer.
    terminal.types("first\r");
    terminal.shows("got first\r\n");
    terminal.types("a word\r");
    terminal.shows("a word\r\ngot a word\r\n");
    // Ctrl-D.
    terminal.types("\x04");
    let (code, shown) = terminal.ends();
    assert!(shown.contains("over\r\n"), "{shown:?}");
    assert_eq!(code, Some(0));
}

#[test]
fn detaching_leaves_container_running() {
    let device = Device::start();
    device.apply(ANSWERS);
    device.ready("answers");
    for word in ["first", "second"] {
        let mut attach = device.command(&["attach", "-i", "answers"]);
        let mut attach = attach.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("husk starts");
        let mut stdin = attach.stdin.take().expect("piped");
        stdin.write_all(format!("{word}\n").as_bytes()).expect("it reads");
        line_with(&mut attach, &[&format!("got {word}")]);
        attach.kill().expect("it runs");
        attach.wait().expect("killed");
    }
    assert_eq!(device.husk(&["logs", "answers"]).ok(), "up\ngot first\ngot second\n");
    // Without `-i`, attach shows only output from after it connected, so a second client keeps writing until then.
    let mut watch = device.command(&["attach", "answers"]);
    let mut watch = watch.stdout(Stdio::piped()).spawn().expect("husk starts");
    let talk = device.command(&["attach", "-i", "answers"]).stdin(Stdio::piped()).stdout(Stdio::null()).spawn();
    let mut talk = talk.expect("husk starts");
    let mut stdin = talk.stdin.take().expect("piped");
    let talking = thread::spawn(move || {
        // Write until the container exits, which ends the attached client.
        while stdin.write_all(b"third\n").is_ok() {
            thread::sleep(PAUSE);
        }
    });
    line_with(&mut watch, &["got third"]);
    device.husk(&["delete", "pod", "answers"]).ok();
    for mut child in [watch, talk] {
        assert!(child.wait().expect("it ends with the container").code().is_some());
    }
    talking.join().expect("it ends with its reader");
}

/// A pod whose container exits twice on request, with a different code each time.
const TWICE: &str = r#"
apiVersion: v1
kind: Pod
metadata: {name: twice}
spec:
  terminationGracePeriodSeconds: 1
  containers:
  - name: app
    image: busybox
    command: [sh, -c, "n=1; [ -e /data/end-1 ] && n=2; while [ ! -e /data/end-$n ]; do echo life $n; sleep 0.1; done; exit $n"]
    volumeMounts: [{name: data, mountPath: /data}]
  volumes:
  - {name: data, emptyDir: {}}
"#;

#[test]
fn attach_returns_exit_code_of_attached_instance() {
    let device = Device::start();
    device.apply(TWICE);
    device.ready("twice");
    let end = |n: u8| device.husk(&["exec", "twice", "--", "sh", "-c", &format!("echo > /data/end-{n}")]).ok();
    let gate = Gate::before(&device);
    let shown = gate.folder.path().join("shown");
    let mut attach = device.command(&["attach", "twice"]);
    attach.env("HUSK_SOCKET", gate.socket()).stdout(File::create(&shown).expect("a file"));
    let mut attach = attach.spawn().expect("husk starts");
    // Restart the container after the client has fetched the pod but before it connects.
    gate.asked.recv_timeout(STUCK).expect("an attach request");
    end(1);
    device.husk(&["wait", "--for=jsonpath={.status.containerStatuses[0].restartCount}=1", "pod/twice"]).ok();
    device.ready("twice");
    gate.open.send(()).expect("it waits");
    until("it shows something", || std::fs::read_to_string(&shown).ok().filter(|shown| shown.contains("life 2")));
    end(2);
    assert_eq!(attach.wait().expect("it ends with the instance").code(), Some(2));
}

/// A proxy for the agent's socket that holds attach requests until it is opened.
struct Gate {
    folder: TempDir,
    asked: Receiver<()>,
    open: Sender<()>,
}

impl Gate {
    fn before(device: &Device) -> Self {
        let folder = tempfile::tempdir().expect("a directory");
        let listener = UnixListener::bind(folder.path().join("gate.sock")).expect("a socket");
        let agent = device.socket();
        let ((asks, asked), (open, opened)) = (channel(), channel());
        thread::spawn(move || {
            for mut client in listener.incoming().map_while(Result::ok) {
                let mut first = vec![0; 8192];
                let length = client.read(&mut first).expect("a request");
                first.truncate(length);
                if first.windows(8).any(|word| word == b"/attach?") {
                    asks.send(()).expect("the test is waiting");
                    opened.recv().expect("it is opened");
                }
                let mut server = UnixStream::connect(&agent).expect("the agent listens");
                server.write_all(&first).expect("it reads");
                let mut back = (server.try_clone().expect("a handle"), client.try_clone().expect("a handle"));
                thread::spawn(move || {
                    let _ = copy(&mut back.0, &mut back.1);
                    let _ = back.1.shutdown(Shutdown::Both);
                });
                thread::spawn(move || {
                    let _ = copy(&mut client, &mut server);
                    let _ = server.shutdown(Shutdown::Write);
                });
            }
        });
        Self { folder, asked, open }
    }

    fn socket(&self) -> PathBuf {
        self.folder.path().join("gate.sock")
    }
}

#[test]
fn stdin_once_closes_after_first_client() {
    let device = Device::start();
    device.apply(&ANSWERS.replace("stdin: true", "stdin: true\n    stdinOnce: true"));
    device.ready("answers");
    let said = device.with_input(&["attach", "-i", "answers"], "a word\n");
    assert_eq!((said.code, said.out.as_str(), said.err.as_str()), (0, "got a word\n", "over\n"));
    device.husk(&["wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/answers", "--timeout=60s"]).ok();
    let late = device.husk(&["attach", "answers"]).failed();
    assert!(late.contains("cannot exec into a container in a completed pod; current phase is Succeeded"), "{late}");
}

#[test]
fn debug_adds_container_to_running_pod() {
    let device = Device::start();
    device.apply(WEB);
    device.ready("web");
    let look = ["debug", "web", "--image", "busybox", "--target", "app", "--env", "WHO=me"];
    let script = ["--", "sh", "-c", "echo $WHO $PLAIN; cat /proc/1/comm; exit 3"];
    let said = device.husk(&[&look[..], &["-c", "looker"], &script].concat());
    assert_eq!((said.code, said.out.as_str(), said.err.as_str()), (0, "", ""));
    let ended = "jsonpath={.status.ephemeralContainerStatuses[0].state.terminated.exitCode}=3";
    device.husk(&["wait", &format!("--for={ended}"), "pod/web", "--timeout=60s"]).ok();
    assert_eq!(device.husk(&["logs", "web", "-c", "looker"]).ok(), "me one two\nsh\n");
    let again = device.husk(&[&look[..], &["-c", "looker"]].concat()).failed();
    assert!(again.contains("container with name \"looker\" already exists in pod web"), "{again}");
    // With `-i`, the client forwards its input and returns the container's exit code.
    let script = ["-i", "--", "sh", "-c", "read line; echo got $line; exit 4"];
    let said = device.with_input(&[&look[..], &script].concat(), "a word\n");
    let named = said.out.strip_prefix("Defaulting debug container name to debugger-");
    let named = named.unwrap_or_else(|| panic!("{said:?}"));
    assert_eq!((said.code, named.get(5..)), (4, Some(".\ngot a word\n")));
    let pod = device.json(&["get", "pod", "web"]);
    assert_eq!(pod["status"]["phase"], "Running");
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 0);
    assert!(device.husk(&["debug", "nobody", "--image", "busybox"]).failed().contains("(NotFound)"));
}
