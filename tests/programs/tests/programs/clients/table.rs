//! Parses the table files. The last column of each line is a shell command, and `#` starts a
//! comment line.

const PAIRS: &str = include_str!("../../../clients/pairs.txt");
const SERVERS: &str = include_str!("../../../clients/servers.txt");
const TOOLS: &str = include_str!("../../../clients/tools.txt");

/// A client command to run against one server.
#[derive(Debug)]
pub(crate) struct Pair {
    /// An installed program, or a tool from `tools.txt`.
    pub(crate) client: String,
    pub(crate) server: String,
    pub(crate) command: String,
}

impl Pair {
    /// The pair as a line of the table.
    pub(crate) fn line(&self) -> String {
        format!("{} {} {}", self.client, self.server, self.command)
    }
}

/// A server and the declared protocols of its port.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) name: String,
    /// An installed program, or a tool from `tools.txt`.
    pub(crate) program: String,
    /// Whether it runs as root instead of as an application.
    pub(crate) is_root: bool,
    pub(crate) port: u16,
    /// The declared protocols, or `auto` for none. Each gets its own service.
    pub(crate) kinds: Vec<String>,
    pub(crate) command: String,
}

impl Server {
    /// The service name for a kind of port.
    pub(crate) fn name_of(&self, kind: &str) -> String {
        format!("{}.{kind}", self.name)
    }
}

/// A program that is not a system command, and the command that finds or builds it.
#[derive(Debug)]
pub(crate) struct Tool {
    pub(crate) name: String,
    pub(crate) command: String,
}

/// Splits the lines of a file into `N` columns.
fn rows<const N: usize>(text: &str) -> Vec<[String; N]> {
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#'));
    let row = |mut line: &str| {
        std::array::from_fn(|column| {
            let end =
                if column + 1 < N { line.find(' ').expect("another column") } else { line.len() };
            let cell = line[..end].to_owned();
            line = line[end..].trim_start();
            cell
        })
    };
    lines.map(row).collect()
}

pub(crate) fn pairs() -> Vec<Pair> {
    rows(PAIRS)
        .into_iter()
        .map(|[client, server, command]| Pair { client, server, command })
        .collect()
}

pub(crate) fn servers() -> Vec<Server> {
    let server = |[name, program, user, port, kinds, command]: [String; 6]| Server {
        name,
        program,
        is_root: user == "root",
        port: port.parse().expect("a port"),
        kinds: kinds.split(',').map(str::to_owned).collect(),
        command,
    };
    rows(SERVERS).into_iter().map(server).collect()
}

pub(crate) fn tools() -> Vec<Tool> {
    rows(TOOLS).into_iter().map(|[name, command]| Tool { name, command }).collect()
}
