//! Generates the text of manifests. Only kubectl decides what it means.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde_json::{Value, json};

/// Kinds of workloads, with their version and the JSON pointer to their pod.
pub(crate) const WORKLOADS: [(&str, &str, &str); 4] = [
    ("Pod", "v1", ""),
    ("Deployment", "apps/v1", "/spec/template"),
    ("StatefulSet", "apps/v1", "/spec/template"),
    ("CronJob", "batch/v1", "/spec/jobTemplate/spec/template"),
];
const DIGITS: &[&str] =
    &["0", "0", "1", "7", "9", "_", ".", "e", "E-", "x", "o", "b", "F", ":3", "922337203685477580"];
const WORDS: &[&str] = &[
    "y", "No", "on", "null", "~", "0400", "1e3", ".inf", "<<", "-", "---", "...", ":", "#", "?",
    "*a", "&", "!", "|", ">", "%", "@", "[", "}", ",", "'", "\"", "\\", " ", " ", "\t", "\n", "\n",
    "é", "\u{a0}", "😀",
];
const ESCAPES: &[&str] =
    &["a", " ", "\\n", "\\r", "\\u0000", "\\u007f", "\\u0085", "\\u2028", "\\ufeff", "\\uffff"];

pub(crate) struct ManifestGenerator {
    rng: StdRng,
    seed: u64,
    /// The recorded values that kubectl accepts.
    samples: Vec<String>,
    /// The number of mappings with an anchor in the current object.
    anchors: usize,
}

/// Indents all lines but the first.
fn indent(text: &str) -> String {
    text.replace('\n', "\n  ")
}

impl ManifestGenerator {
    pub(crate) fn new(seed: u64) -> Self {
        let valid = crate::recorded().filter_map(|(text, value)| value.and(Some(text)));
        Self { rng: StdRng::seed_from_u64(seed), seed, samples: valid.collect(), anchors: 0 }
    }

    /// A file whose objects are named after the seed.
    pub(crate) fn file(&mut self) -> Vec<u8> {
        let text = if self.rng.random_ratio(1, 8) {
            self.several(Self::json)
        } else {
            self.several(|this| {
                let separator = this.pick(&["---", "--- # next", "---\n# empty\n---"]);
                format!("\n{separator}\n{}", this.document())
            })
        };
        let text = (text + self.pick(&["", "\n"])).replace('\n', self.pick(&["\n", "\r\n"]));
        let marked = format!("\u{feff}{text}");
        match self.rng.random_range(0..6) {
            0 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            1 => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            2 => marked.into_bytes(),
            _ => text.into_bytes(),
        }
    }

    fn pick<T: Copy>(&mut self, choices: &[T]) -> T {
        choices[self.rng.random_range(0..choices.len())]
    }

    fn several(&mut self, mut one: impl FnMut(&mut Self) -> String) -> String {
        (0..self.rng.random_range(1..5)).map(|_| one(self)).collect()
    }

    fn mix(&mut self, parts: &[&str]) -> String {
        self.several(|this| this.pick(parts).to_owned())
    }

    fn json(&mut self) -> String {
        let escaped: Value = serde_json::from_str(&format!("\"{}\"", self.mix(ESCAPES))).unwrap();
        let float = self.rng.random::<f64>() * 10_f64.powi(self.rng.random_range(-25..25));
        let pod = json!({
            "apiVersion": "v1", "kind": "Pod",
            "metadata": { "name": format!("seed-{}", self.seed) },
            "spec": { "containers": [{ "name": "app", "args": [escaped, self.mix(WORDS)] }] },
            "x": { self.mix(WORDS): [float, self.rng.random::<u64>(), self.rng.random::<i64>()] },
        });
        if self.rng.random() { format!("{pod}") } else { format!("{pod:#}\n") }
    }

    fn document(&mut self) -> String {
        self.anchors = 0;
        let (kind, version, pointer) = self.pick(&WORKLOADS);
        let head = format!("apiVersion: {version}\nkind: {kind}");
        match self.rng.random_range(0..5) {
            0 => {
                let head = "apiVersion: example.com/v1\nkind: Sample";
                let value = self.value(4);
                format!("{head}\nmetadata: {{ name: seed-{} }}\nx: {value}", self.seed)
            }
            1 => format!("{head}List\nitems:\n- {}", indent(&self.workload(pointer))),
            2 => {
                let item = format!("{head}\n{}", self.workload(pointer));
                format!("apiVersion: v1\nkind: List\nitems:\n- {}", indent(&item))
            }
            _ => format!("{head}\n{}", self.workload(pointer)),
        }
    }

    fn workload(&mut self, pointer: &str) -> String {
        let name = format!("name: seed-{}", self.seed);
        let mut text = [
            format!("metadata:\n  {name}").as_str(),
            self.pick(&["", "  labels:", "  labels: { on: 'off', 010: '1.10' }"]),
            self.pick(&["", "  annotations: ~", "  annotations: { at: 2001-12-14 }"]),
            "spec:",
            self.pick(&["", "", "  hostNetwork: no", "  hostNetwork: Yes"]),
            self.pick(&["", "  volumes:", "  volumes: [{ secret: { defaultMode: 0400 } }]"]),
            self.pick(&["", "  initContainers:", "  initContainers: [{ name: first, tty: y }]"]),
            "  containers:\n  - name: app",
            self.pick(&[
                "",
                "    livenessProbe: { tcpSocket: { port: 0120 }, periodSeconds: 010 }",
            ]),
            &format!("    x: {}", indent(&indent(&self.value(3)))),
        ]
        .join("\n");
        for key in pointer.rsplit('/').filter(|key| !key.is_empty()) {
            text = format!("{key}:\n  {}", indent(&text));
        }
        if pointer.is_empty() { text } else { format!("metadata: {{ {name} }}\n{text}") }
    }

    /// What can follow `key: ` or `- ` at the start of a line.
    fn value(&mut self, depth: u32) -> String {
        if depth == 0 || self.rng.random_ratio(1, 6) {
            return self.leaf();
        }
        if self.rng.random() {
            return indent(&self.several(|this| format!("\n- {}", this.value(depth - 1))));
        }
        let fields = self.several(|this| {
            // kubectl picks at random between keys that differ only in type, such as 1 and "1".
            let key = match this.rng.random_range(0..4) {
                0 if this.anchors > 0 => {
                    return format!("\n<<: [{}]", this.several(|this| this.alias() + ", "));
                }
                1 => json!(this.mix(WORDS)).to_string(),
                _ => this.pick(&["a", "b", "y", "On", "no", "010", "8", "1.50", "1e7"]).to_owned(),
            };
            format!("\n{key}: {}", this.value(depth - 1))
        });
        self.anchors += 1;
        format!("&m{}{}", self.anchors, indent(&fields))
    }

    /// Only the first anchors are used, because kubectl limits how far aliases expand.
    fn alias(&mut self) -> String {
        format!("*m{}", self.rng.random_range(1..=self.anchors.min(2)))
    }

    fn leaf(&mut self) -> String {
        let lines = |text: String| indent(&text.replace('\t', "a\t"));
        match self.rng.random_range(0..10) {
            0 | 1 => {
                self.pick(&["", "", "0", "-", "+", ".", "!!str "]).to_owned() + &self.mix(DIGITS)
            }
            2 => format!("'{}'", self.mix(DIGITS)),
            3 => json!(self.mix(WORDS)).to_string(),
            4 => format!("\"{}\"", self.mix(ESCAPES)),
            5 => format!("'{}'", lines(self.mix(WORDS).replace('\'', "''"))),
            6 => {
                let header = self.pick(&["|2", "|2-", "|2+", ">2", ">2-", ">2+"]);
                format!("{header}\n  {}", indent(&(self.mix(WORDS) + &self.mix(WORDS))))
            }
            7 if self.anchors > 0 => self.alias(),
            _ => self.samples[self.rng.random_range(0..self.samples.len())].clone(),
        }
    }
}
