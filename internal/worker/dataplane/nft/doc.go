// Package nft compares tables of nftables with what they should be, and writes them. A Ruleset is
// a whole table as data: the rooms of the data plane say what is in theirs, and testdata/rules of
// worker/dataplane shows each as nft prints it.
//
//   - ruleset: a table as it should be, compared with the kernel's and written in one transaction
//   - watched: the same, compared only after somebody has changed rules
//   - match: the expressions that several tables share
//   - zone: what the nftables library does not write itself
//   - watchtables: tells when somebody removes tables
//
// Nothing here is safe for several goroutines at once, and only a Watched remembers anything.
package nft
