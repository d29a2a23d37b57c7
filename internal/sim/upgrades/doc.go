// Package upgrades opens, migrates and restores the data of each release. It has only tests, which need neither root nor
// the git history; e2e/upgrade upgrades real swarms.
//
// Each directory in testdata is a fixture, named after the release whose program wrote it:
//
//	manager.tar.gz  the raft log, keys and audit log of the swarm's only manager
//	state.backup    a backup of the same state, which backup.key decrypts
//	objects.txt     a golden list of what they contain
//	migrated.txt    a golden list of what the migrations change
//
// The swarms existed only for this purpose, so their keys protect nothing. `make fixture` adds the fixture of a
// release, and `go test -update` rewrites the golden files. Never write the fixture of an earlier release again
// because a test fails: users still have that data.
package upgrades
