//! Finds import cycles between the modules of a crate.
//!
//! An import counts for the two sibling modules that contain its ends, so `a::x` using `b::y` and
//! `b::z` using `a::w` is a cycle of `a` and `b`. A module and its own submodules may use each
//! other.

use crate::imports::imports;
use crate::modules::ModuleTree;
use std::collections::{BTreeMap, BTreeSet};

/// For each module, the siblings that it uses, with the imports behind each edge.
type Graph = BTreeMap<String, BTreeMap<String, Vec<String>>>;

/// Describes each set of modules that import each other, with the imports between them.
pub fn import_cycles(tree: &ModuleTree) -> Vec<String> {
    let graph = sibling_graph(tree);
    let reach: BTreeMap<_, _> = graph.keys().map(|from| (from, reachable(&graph, from))).collect();
    let reaches = |from: &String, to: &String| reach.get(from).is_some_and(|set| set.contains(to));
    let cycle_of = |from: &String| -> Vec<&String> {
        graph.keys().filter(|to| reaches(from, to) && reaches(to, from)).collect()
    };
    let cycles: BTreeSet<_> = graph.keys().map(cycle_of).collect();
    cycles.iter().filter(|cycle| !cycle.is_empty()).map(|cycle| describe(&graph, cycle)).collect()
}

fn sibling_graph(tree: &ModuleTree) -> Graph {
    let mut graph = Graph::new();
    for import in imports(tree) {
        let shared = import.from.iter().zip(&import.to).take_while(|(a, b)| a == b).count();
        if let (Some(from), Some(to)) = (import.from.get(..=shared), import.to.get(..=shared)) {
            let edge = graph.entry(from.join("::")).or_default().entry(to.join("::")).or_default();
            edge.push(format!("{} (in {})", import.name, import.from.join("::")));
        }
    }
    graph
}

fn reachable<'a>(graph: &'a Graph, start: &'a String) -> BTreeSet<&'a String> {
    let mut seen = BTreeSet::new();
    let mut pending = vec![start];
    while let Some(module) = pending.pop() {
        let used = graph.get(module).into_iter().flat_map(BTreeMap::keys);
        pending.extend(used.filter(|next| seen.insert(*next)));
    }
    seen
}

fn describe(graph: &Graph, cycle: &[&String]) -> String {
    let mut text = format!("cycle of {} modules:", cycle.len());
    for &from in cycle {
        for (to, names) in graph[from].iter().filter(|(to, _)| cycle.contains(to)) {
            text += &format!("\n  {from} -> {to}: {}", names.join(", "));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn cycles(source: &str) -> Vec<String> {
        import_cycles(&ModuleTree::of_source(source))
    }

    #[test]
    fn siblings_that_import_each_other_are_a_cycle() {
        let found =
            cycles("mod a { use crate::b::B; struct A; } mod b { use super::a::A; struct B; }");
        assert_eq!(found, ["cycle of 2 modules:\n  a -> b: B (in a)\n  b -> a: A (in b)"]);
    }

    #[test]
    fn a_cycle_is_found_in_every_way_of_naming_an_item() {
        for b in [
            "fn f() { crate::a::g() }",
            "fn f() { println!(\"{}\", super::a::g()) }",
            "fn f() { use crate::{a::{self as other}}; other::g() }",
            "use crate::a::*;",
            "use crate::Reexported;",
            "use crate::g;",
            "mod deep { use crate::a::inner::X; }",
        ] {
            let source = format!(
                "use a::inner::X as Reexported; use a::*; mod b {{ {b} }}
                 mod c {{ use crate::b::f; }}
                 mod a {{ fn g() {{}} mod inner {{ use crate::c::C; struct X; }} }}"
            );
            assert!(cycles(&source).concat().starts_with("cycle of 3 modules"), "{b}");
        }
    }

    #[test]
    fn submodules_tests_and_other_crates_make_no_cycle() {
        let source = "
            mod a { use child::C; use crate::http::H; struct A;
                    mod child { use super::A; struct C; } }
            mod b { use crate::a::A; }
            mod http { struct H; #[cfg(test)] mod tests { use crate::b::B; } use a::External; }";
        assert_eq!(cycles(source), [""; 0]);
    }
}
