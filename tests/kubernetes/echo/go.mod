module causeway.mesh/tests/kubernetes/echo

go 1.27
