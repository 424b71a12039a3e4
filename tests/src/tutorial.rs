//! Follows a page of the manual as a reader would, in a temporary directory that stands for the checkout.
//!
//! | Code block | Treatment |
//! |---|---|
//! | `sh` | Runs in one shell, which keeps its directory, variables and background jobs. Each command must succeed. |
//! | `text` | Must occur in the output of the previous `sh` block. `…` stands for any text. |
//! | `console` | Each line is typed into the program of [`Tutorial::start_console`]. |
//! | Any other | Is ignored. |
//!
//! All functions panic on failure.

mod terminal;

use std::collections::VecDeque;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs, thread};

use tempfile::TempDir;

use self::terminal::Terminal;

/// The line that the shell prints after each block.
const END_OF_BLOCK: &str = "--- end of block ---";

/// A fenced code block.
struct Block {
    language: String,
    text: String,
}

/// A reader's progress through a page. Dropping it kills everything that the page has started.
pub struct Tutorial {
    /// The blocks that have not been reached.
    blocks: VecDeque<Block>,
    shell: Terminal,
    console: Option<Terminal>,
    /// Files that are printed if the test fails.
    logs: Vec<PathBuf>,
    /// Holds the checkout, and is the shell's home directory. It is dropped after the terminals.
    home: TempDir,
}

impl Tutorial {
    /// Opens a page by its path in the repository, or one section of it as `PATH#ANCHOR`.
    ///
    /// Its commands use the program and the environment of `husk`.
    pub fn open(page: &str, husk: &Command) -> Self {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).parent().expect("tests/ is in the repository");
        let (path, heading) = page.split_once('#').unwrap_or((page, ""));
        let text = fs::read_to_string(root.join(path)).expect("the page exists");
        let blocks = parse(if heading.is_empty() { &text } else { section(&text, heading) });
        assert!(!blocks.is_empty(), "{page} has no code blocks");

        let home = tempfile::tempdir().expect("a directory");
        for dir in ["bin", "checkout/target"] {
            fs::create_dir_all(home.path().join(dir)).expect("a directory");
        }
        symlink(root.join("examples"), home.path().join("checkout/examples")).expect("a symlink");

        let shell = Terminal::start(shell(home.path(), husk), home.path().join("shell.log"));
        let tutorial = Self { blocks, shell, console: None, logs: Vec::new(), home };
        tutorial.provide("husk", Path::new(husk.get_program()));
        if let Some(cargo) = env::var_os("CARGO") {
            tutorial.provide("cargo", Path::new(&cargo));
        }
        tutorial
    }

    /// Returns the path of a file in the checkout.
    pub fn path(&self, name: &str) -> PathBuf {
        self.home.path().join("checkout").join(name)
    }

    /// Puts a program on the shell's `PATH`.
    pub fn provide(&self, name: &str, program: &Path) {
        symlink(program, self.home.path().join("bin").join(name)).expect("a symlink");
    }

    /// Prints a file of the checkout if the test fails.
    pub fn show_on_failure(&mut self, name: &str) {
        self.logs.push(self.path(name));
    }

    /// Starts the program that receives the `console` blocks, and waits until it has printed each of `stages`.
    pub fn start_console(&mut self, program: Command, stages: &[&str]) {
        let console = self.console.insert(Terminal::start(program, self.home.path().join("console.log")));
        for stage in stages {
            console.wait_for_stage(stage);
        }
    }

    /// Follows the page up to the next block that contains `text`, and returns that block without running it.
    pub fn skip(&mut self, text: &str) -> String {
        self.run_up_to(text).text
    }

    /// Returns the next block that contains `text`. Neither it nor the blocks before it are run.
    pub fn jump_to(&mut self, text: &str) -> String {
        let found = std::iter::from_fn(|| self.blocks.pop_front()).find(|block| block.text.contains(text));
        found.unwrap_or_else(|| panic!("no further block contains {text:?}")).text
    }

    /// Follows the page up to and including the next block that contains `text`.
    pub fn run_through(&mut self, text: &str) {
        let block = self.run_up_to(text);
        self.run(&block);
    }

    /// Follows the rest of the page, which must stop the program of the console.
    pub fn finish(&mut self) {
        while let Some(block) = self.blocks.pop_front() {
            self.run(&block);
        }
        assert!(self.console.is_none(), "the page does not stop the program in the first terminal");
    }

    fn run_up_to(&mut self, text: &str) -> Block {
        loop {
            let block = self.blocks.pop_front().unwrap_or_else(|| panic!("no further block contains {text:?}"));
            if block.text.contains(text) {
                return block;
            }
            self.run(&block);
        }
    }

    fn run(&mut self, block: &Block) {
        match block.language.as_str() {
            "sh" => self.run_commands(&block.text),
            "console" => block.text.lines().for_each(|line| self.type_line(line)),
            "text" => panic!("this output follows no commands:\n{}", block.text),
            _ => {}
        }
    }

    /// Runs commands in the page's shell, and returns their output.
    pub fn execute(&mut self, commands: &str) -> String {
        println!("$ {commands}");
        let script = self.home.path().join("block.sh");
        fs::write(script, commands).expect("written");

        let offset = self.shell.type_line(&format!(". \"$HOME/block.sh\" < /dev/null; echo '{END_OF_BLOCK}'"));
        self.shell.wait_for(offset, END_OF_BLOCK)
    }

    /// Runs commands, and compares their output with the next block if that is a `text` block.
    fn run_commands(&mut self, commands: &str) {
        let printed = self.execute(commands);

        if let Some(expected) = self.blocks.pop_front_if(|next| next.language == "text") {
            for part in expected.text.split(['…', '\n']) {
                assert!(printed.contains(part.trim()), "{part:?} is missing from:\n{printed}");
            }
        }
    }

    /// Types a line into the console. Its program must exit on `quit`, and otherwise print the last word and a colon.
    fn type_line(&mut self, line: &str) {
        let console = self.console.as_mut().expect("a program runs in the first terminal");
        let offset = console.type_line(line);

        if line == "quit" {
            console.wait_for_success();
            self.console = None;
        } else {
            let last_word = line.rsplit(' ').next().unwrap_or(line);
            console.wait_for(offset, &format!("{last_word}: "));
        }
    }
}

impl Drop for Tutorial {
    fn drop(&mut self) {
        if thread::panicking() {
            let terminals = ["shell.log", "console.log"].map(|name| self.home.path().join(name));
            for log in terminals.iter().chain(&self.logs) {
                eprintln!("{}:\n{}", log.display(), String::from_utf8_lossy(&fs::read(log).unwrap_or_default()));
            }
        }
    }
}

/// Returns the anchor that GitHub gives a heading.
pub fn anchor(heading: &str) -> String {
    let title = heading.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
    title.chars().filter(|char| char.is_alphanumeric() || matches!(char, '-' | '_')).collect()
}

/// Returns the second-level section of a page that has the anchor `wanted`, with its subsections.
fn section<'a>(page: &'a str, wanted: &str) -> &'a str {
    let is_wanted = |section: &&str| section.lines().next().is_some_and(|heading| anchor(heading) == wanted);
    page.split("\n## ").skip(1).find(is_wanted).unwrap_or_else(|| panic!("the page has no section #{wanted}"))
}

/// Returns the fenced code blocks of a page.
fn parse(page: &str) -> VecDeque<Block> {
    let block = |fenced: &str| {
        let (language, text) = fenced.split_once('\n').expect("a block has lines");
        Block { language: language.into(), text: text.into() }
    };
    page.split("```").skip(1).step_by(2).map(block).collect()
}

/// Returns a shell that exits at the first failure, and cannot reach the user's own agent, cluster or credentials.
fn shell(home: &Path, husk: &Command) -> Command {
    let mut shell = Command::new("sh");
    shell.arg("-e").current_dir(home.join("checkout"));
    shell.envs(husk.get_envs().filter_map(|(name, value)| Some((name, value?))));

    let path = env::var_os("PATH").unwrap_or_default();
    let path = env::join_paths([home.join("bin")].into_iter().chain(env::split_paths(&path))).expect("a search path");
    shell.env("PATH", path).env("HOME", home);
    shell.env("HUSK_DATA_DIR", home.join("data")).env("HUSK_SOCKET", home.join("husk.sock"));
    for name in ["HUSK_CONFIG", "KUBECONFIG", "CARGO_TARGET_DIR"] {
        shell.env_remove(name);
    }

    // The toolchain stays in the real home directory.
    for (name, dir) in [("CARGO_HOME", ".cargo"), ("RUSTUP_HOME", ".rustup")] {
        if let (None, Some(real_home)) = (env::var_os(name), env::home_dir()) {
            shell.env(name, real_home.join(dir));
        }
    }
    shell
}
