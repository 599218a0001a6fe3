module causeway.mesh/tests/kubernetes/workload

go 1.27
