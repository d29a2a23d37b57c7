package recovery

import (
	"crypto"
	"log/slog"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/control/replica"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/platform/raftstore"
)

// IdentityInLog finds in the raft log in dir, if there is one, the swarm's root and the
// certificate that belongs to key; nil for what is not there.
func IdentityInLog(dir string, key crypto.Signer, deks [][]byte, log *slog.Logger) (rootPEM, chainPEM []byte) {
	if !raftstore.Exists(dir) {
		return nil, nil
	}
	p, err := replica.Peek(dir, slog.New(slog.DiscardHandler), deks...)
	if err != nil {
		log.Warn("cannot look for a certificate in the raft log", slog.Any("error", err))
		return nil, nil
	}
	see := func(cluster *api.Cluster, node *api.Node) {
		if cert := cluster.GetRootCa().GetCaCert(); len(cert) > 0 {
			rootPEM = cert
		}
		chain := node.GetCertificate().GetCertificate()
		if certs, err := pki.ParseCerts(chain); err == nil && pki.Belongs(certs[0], key) {
			chainPEM = chain
		}
	}
	for _, c := range p.State.GetClusters() {
		see(c, nil)
	}
	for _, n := range p.State.GetNodes() {
		see(nil, n)
	}
	for _, e := range p.Disk.Entries {
		var req api.InternalRaftRequest
		if proto.Unmarshal(e.GetData(), &req) != nil {
			continue // a membership change
		}
		for _, a := range req.GetAction() {
			see(a.GetCluster(), a.GetNode())
		}
	}
	return rootPEM, chainPEM
}

// AddressInLog returns this manager's address according to the raft log in dir, or "" if there is none that can be read.
func AddressInLog(dir string, deks [][]byte) string {
	if !raftstore.Exists(dir) {
		return ""
	}
	p, err := replica.Peek(dir, slog.New(slog.DiscardHandler), deks...)
	if err != nil {
		return ""
	}
	for _, m := range p.Members {
		if m.GetRaftId() == p.Self.GetRaftId() && m.GetAddr() != "" {
			return m.GetAddr() // the log's own record holds only the initial address
		}
	}
	return p.Self.GetAddr()
}
