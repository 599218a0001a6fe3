"""The tests of databases that span clusters. `../databases` runs them."""
