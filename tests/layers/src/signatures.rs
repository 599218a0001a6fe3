//! Finds parameters that say nothing at the call site: long tuples and several `bool`s.

use syn::visit::{self, Visit};
use syn::{FnArg, Signature, Type};

/// The names of the functions in `file` that take a tuple of more than two values, or more than one
/// `bool`, each with the reason. Tuples inside other types count, as do `bool`s inside tuples.
pub fn unclear_signatures(file: &syn::File) -> Vec<String> {
    let mut found = Findings::default();
    found.visit_file(file);
    found.0
}

#[derive(Default)]
struct Findings(Vec<String>);

impl Visit<'_> for Findings {
    fn visit_signature(&mut self, signature: &Signature) {
        let mut longest = LongestTuple(0);
        let mut bools = 0;
        for input in &signature.inputs {
            if let FnArg::Typed(parameter) = input {
                longest.visit_type(&parameter.ty);
                bools += count_bools(&parameter.ty);
            }
        }
        if longest.0 > 2 {
            self.0.push(format!("{} takes a tuple of {} values", signature.ident, longest.0));
        }
        if bools > 1 {
            self.0.push(format!("{} takes {bools} bools", signature.ident));
        }
    }
}

struct LongestTuple(usize);

impl Visit<'_> for LongestTuple {
    fn visit_type_tuple(&mut self, tuple: &syn::TypeTuple) {
        self.0 = self.0.max(tuple.elems.len());
        visit::visit_type_tuple(self, tuple);
    }
}

fn count_bools(ty: &Type) -> usize {
    match ty {
        Type::Path(path) => usize::from(path.path.is_ident("bool")),
        Type::Tuple(tuple) => tuple.elems.iter().map(count_bools).sum(),
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_tuples_and_several_bools_are_found() {
        let source = "
            fn fine(pair: (u8, u8), flag: bool) -> (u8, u8, u8) {}
            fn rows(rows: &[(u8, u8, u8)]) {}
            impl T { fn flags(&self, a: bool, (b, n): (bool, u8)) {} }";
        let found = unclear_signatures(&syn::parse_file(source).unwrap());
        assert_eq!(found, ["rows takes a tuple of 3 values", "flags takes 2 bools"]);
    }
}
