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

use husk_test_support::wait::TIMEOUT;
use husk_test_support::wait::until;
use tempfile::TempDir;

use crate::cli::agent::{TestAgent, wait_for_lines};
use crate::cli::subcommands::WEB;

/// Interval between two lines of input.
const PAUSE: Duration = Duration::from_millis(200);

/// A pod that echoes each line of its input.
const ECHO_POD: &str = r#"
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
    fn spawn(test_agent: &TestAgent, arguments: &str) -> Self {
        let husk = test_agent.command(&[]);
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

    fn type_keys(&mut self, keys: &str) {
        self.keys.write_all(keys.as_bytes()).expect("it reads");
    }

    /// Waits until this text appears on the screen after the previously awaited text.
    #[track_caller]
    fn wait_for(&mut self, wanted: &str) {
        while !self.shown.contains(wanted) {
            match self.screen.recv_timeout(TIMEOUT) {
                Ok(piece) => self.shown.push_str(&String::from_utf8_lossy(&piece)),
                Err(error) => panic!("{error}: no {wanted:?} in {:?}", self.shown),
            }
        }
        let position = self.shown.find(wanted).expect("it was found");
        self.shown.drain(..position + wanted.len());
    }

    /// Waits for the command to exit, and returns its exit code and remaining output.
    fn wait_for_exit(mut self) -> (Option<i32>, String) {
        let code = self.child.wait().expect("it ends").code();
        for piece in self.screen.iter() {
            self.shown.push_str(&String::from_utf8_lossy(&piece));
        }
        (code, self.shown)
    }
}

#[test]
fn interactive_shell_works_in_exec_and_debug() {
    let test_agent = TestAgent::start();
    test_agent.apply(WEB);
    test_agent.wait_until_ready("web");
    for (arguments, last_line) in [
        ("exec -it web -c app -- sh", "command terminated with exit code 5\r\n"),
        ("debug -it web --image busybox --target app -c looker -- sh", "container looker terminated: Error\r\n"),
    ] {
        let mut terminal = Terminal::spawn(&test_agent, arguments);
        // The first prompt may have been printed before the client attached.
        terminal.type_keys("echo $((6 * 7)) $PLAIN\r");
        terminal.wait_for("42 one two\r\n$ ");
        terminal.type_keys("sleep 86400\r");
        terminal.wait_for("sleep 86400\r\n");
        terminal.type_keys("\x03");
        terminal.wait_for("^C\r\n$ ");
        terminal.type_keys("exit 5\r");
        let (code, shown) = terminal.wait_for_exit();
        assert!(shown.ends_with(last_line), "{arguments}: {shown:?}");
        assert_eq!(code, Some(5), "{arguments}");
    }
    let pod = test_agent.json(&["get", "pod", "web"]);
    let debugger_status = &pod["status"]["ephemeralContainerStatuses"][0];
    assert_eq!(
        (debugger_status["name"].as_str(), &debugger_status["state"]["terminated"]["exitCode"]),
        (Some("looker"), &5.into())
    );
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 0);
}

#[test]
fn attach_connects_to_container_terminal() {
    let test_agent = TestAgent::start();
    test_agent.apply(&ECHO_POD.replace("stdin: true", "stdin: true\n    tty: true"));
    test_agent.wait_until_ready("answers");
    let mut terminal = Terminal::spawn(&test_agent, "attach -it answers");
    terminal.wait_for("If you don't see a command prompt, try pressing enter.");
    // A ready container may not have printed its first line yet. That line precedes the first answer.
    terminal.type_keys("first\r");
    terminal.wait_for("got first\r\n");
    terminal.type_keys("a word\r");
    terminal.wait_for("a word\r\ngot a word\r\n");
    // Ctrl-D.
    terminal.type_keys("\x04");
    let (code, shown) = terminal.wait_for_exit();
    assert!(shown.contains("over\r\n"), "{shown:?}");
    assert_eq!(code, Some(0));
}

#[test]
fn detaching_leaves_container_running() {
    let test_agent = TestAgent::start();
    test_agent.apply(ECHO_POD);
    test_agent.wait_until_ready("answers");
    for word in ["first", "second"] {
        let mut attach = test_agent.command(&["attach", "-i", "answers"]);
        let mut attach = attach.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().expect("husk starts");
        let mut stdin = attach.stdin.take().expect("piped");
        stdin.write_all(format!("{word}\n").as_bytes()).expect("it reads");
        wait_for_lines(&mut attach, &[&format!("got {word}")]);
        attach.kill().expect("it runs");
        attach.wait().expect("killed");
    }
    assert_eq!(test_agent.husk(&["logs", "answers"]).ok(), "up\ngot first\ngot second\n");
    // Without `-i`, attach shows only output from after it connected, so a second client keeps writing until then.
    let mut watch = test_agent.command(&["attach", "answers"]);
    let mut watch = watch.stdout(Stdio::piped()).spawn().expect("husk starts");
    let writer = test_agent.command(&["attach", "-i", "answers"]).stdin(Stdio::piped()).stdout(Stdio::null()).spawn();
    let mut writer = writer.expect("husk starts");
    let mut stdin = writer.stdin.take().expect("piped");
    let writer_thread = thread::spawn(move || {
        // Write until the container exits, which ends the attached client.
        while stdin.write_all(b"third\n").is_ok() {
            thread::sleep(PAUSE);
        }
    });
    wait_for_lines(&mut watch, &["got third"]);
    test_agent.husk(&["delete", "pod", "answers"]).ok();
    for mut child in [watch, writer] {
        assert!(child.wait().expect("it ends with the container").code().is_some());
    }
    writer_thread.join().expect("it ends with its reader");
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
    let test_agent = TestAgent::start();
    test_agent.apply(TWICE);
    test_agent.wait_until_ready("twice");
    let end = |n: u8| {
        let output = test_agent.husk(&["exec", "twice", "--", "sh", "-c", &format!("echo > /data/end-{n}")]);
        // The container may exit first, which kills the command.
        assert!(matches!(output.code, 0 | 137), "{output:?}");
    };
    let gate = AttachProxy::proxy_for(&test_agent);
    let shown = gate.dir.path().join("shown");
    let mut attach = test_agent.command(&["attach", "twice"]);
    attach.env("HUSK_SOCKET", gate.socket()).stdout(File::create(&shown).expect("a file"));
    let mut attach = attach.spawn().expect("husk starts");
    // Restart the container after the client has fetched the pod but before it connects.
    gate.requested.recv_timeout(TIMEOUT).expect("an attach request");
    end(1);
    test_agent.husk(&["wait", "--for=jsonpath={.status.containerStatuses[0].restartCount}=1", "pod/twice"]).ok();
    test_agent.wait_until_ready("twice");
    gate.open.send(()).expect("it waits");
    until("it shows something", || std::fs::read_to_string(&shown).ok().filter(|shown| shown.contains("life 2")));
    end(2);
    assert_eq!(attach.wait().expect("it ends with the instance").code(), Some(2));
}

/// A proxy for the agent's socket that holds attach requests until it is opened.
struct AttachProxy {
    dir: TempDir,
    requested: Receiver<()>,
    open: Sender<()>,
}

impl AttachProxy {
    fn proxy_for(test_agent: &TestAgent) -> Self {
        let dir = tempfile::tempdir().expect("a directory");
        let listener = UnixListener::bind(dir.path().join("gate.sock")).expect("a socket");
        let agent = test_agent.socket();
        let ((notify, requested), (open, opened)) = (channel(), channel());
        thread::spawn(move || {
            for mut client in listener.incoming().map_while(Result::ok) {
                let mut first = vec![0; 8192];
                let length = client.read(&mut first).expect("a request");
                first.truncate(length);
                if first.windows(8).any(|word| word == b"/attach?") {
                    notify.send(()).expect("the test is waiting");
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
        Self { dir, requested, open }
    }

    fn socket(&self) -> PathBuf {
        self.dir.path().join("gate.sock")
    }
}

#[test]
fn piped_input_ends_attach_and_debug() {
    let test_agent = TestAgent::start();
    test_agent.apply(ECHO_POD);
    test_agent.wait_until_ready("answers");

    for word in ["first\n", "second\n"] {
        test_agent.with_input(&["attach", "-i", "answers"], word).ok();
    }
    until("both answers", || {
        (test_agent.husk(&["logs", "answers"]).out == "up\ngot first\ngot second\n").then_some(())
    });

    let debug = ["debug", "answers", "--image", "busybox", "-c", "piped", "-i", "--", "sh", "-c", "cat; exit 4"];
    let output = test_agent.with_input(&debug, "a word\n");
    assert_eq!((output.code, output.out.as_str()), (4, "a word\n"));
}

#[test]
fn stdin_once_closes_after_first_client() {
    let test_agent = TestAgent::start();
    test_agent.apply(&ECHO_POD.replace("stdin: true", "stdin: true\n    stdinOnce: true"));
    test_agent.wait_until_ready("answers");
    until("it reads", || Some(test_agent.husk(&["logs", "answers"]).out).filter(|log| log == "up\n"));
    let output = test_agent.with_input(&["attach", "-i", "answers"], "a word\n");
    assert_eq!((output.code, output.out.as_str(), output.err.as_str()), (0, "got a word\n", "over\n"));
    test_agent.husk(&["wait", "--for=jsonpath={.status.phase}=Succeeded", "pod/answers", "--timeout=180s"]).ok();
    let late = test_agent.husk(&["attach", "answers"]).failed();
    assert!(late.contains("cannot exec into a container in a completed pod; current phase is Succeeded"), "{late}");
}

#[test]
fn debug_adds_container_to_running_pod() {
    let test_agent = TestAgent::start();
    test_agent.apply(WEB);
    test_agent.wait_until_ready("web");
    let debug = ["debug", "web", "--image", "busybox", "--target", "app", "--env", "WHO=me"];
    let script = ["--", "sh", "-c", "echo $WHO $PLAIN; cat /proc/1/comm; exit 3"];
    let output = test_agent.husk(&[&debug[..], &["-c", "looker"], &script].concat());
    assert_eq!((output.code, output.out.as_str(), output.err.as_str()), (0, "", ""));
    let ended = "jsonpath={.status.ephemeralContainerStatuses[0].state.terminated.exitCode}=3";
    test_agent.husk(&["wait", &format!("--for={ended}"), "pod/web", "--timeout=180s"]).ok();
    assert_eq!(test_agent.husk(&["logs", "web", "-c", "looker"]).ok(), "me one two\nsh\n");
    let again = test_agent.husk(&[&debug[..], &["-c", "looker"]].concat()).failed();
    assert!(again.contains("container with name \"looker\" already exists in pod web"), "{again}");
    // With `-i`, the client forwards its input and returns the container's exit code.
    let script = ["-i", "--", "sh", "-c", "read line; echo got $line; exit 4"];
    let output = test_agent.with_input(&[&debug[..], &script].concat(), "a word\n");
    let named = output.out.strip_prefix("Defaulting debug container name to debugger-");
    let named = named.unwrap_or_else(|| panic!("{output:?}"));
    assert_eq!((output.code, named.get(5..)), (4, Some(".\ngot a word\n")));
    let pod = test_agent.json(&["get", "pod", "web"]);
    assert_eq!(pod["status"]["phase"], "Running");
    assert_eq!(pod["status"]["containerStatuses"][0]["restartCount"], 0);
    assert!(test_agent.husk(&["debug", "nobody", "--image", "busybox"]).failed().contains("(NotFound)"));
}
