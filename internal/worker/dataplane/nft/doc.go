// Package nft compares nftables tables with their desired state, and writes them. A Ruleset is a whole table as data:
// the data plane's packages define theirs, and testdata/rules of worker/dataplane shows each as nft prints it.
//
//   - ruleset: a desired table, compared with the kernel's and written in one transaction
//   - watched: the same, compared only after a rule has changed
//   - match: the expressions that several tables share
//   - zone: expressions that the nftables library cannot encode
//   - watchtables: reports deleted tables
//
// Nothing here is safe for concurrent use, and only a Watched keeps state.
package nft
