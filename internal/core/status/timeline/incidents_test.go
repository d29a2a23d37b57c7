package timeline_test

import (
	"testing"
	"time"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model/nodespec"
)

func TestIncidentsAreRecordedOnce(t *testing.T) {
	w := newWorld(t)
	report := func(labels map[string]string) {
		edit(w, w.state.Node("n2"), func(n *api.Node) { n.Description.Engine = &api.EngineDescription{Labels: labels} })
	}
	at := func(second int64, subject string) string {
		return nodespec.Incident{Time: time.Unix(second, 0), Subject: subject}.Label()
	}
	const raft = nodespec.RepairLabel + "raft"
	report(map[string]string{nodespec.CrashLabel: at(1, nodespec.CrashOfHost), raft: at(1, "the raft log")})
	w.want("node-crashed warning: Node n2 restarted after its host lost power or rebooted without a clean stop",
		"node-repaired warning: Node n2 set aside what was damaged: the raft log")
	report(map[string]string{nodespec.CrashLabel: at(1, nodespec.CrashOfHost), raft: at(1, "the raft log"), "other": "label"})
	w.want()
	report(map[string]string{nodespec.CrashLabel: at(2, nodespec.CrashOfDaemon), raft: at(1, "the raft log")})
	w.want("node-crashed warning: Node n2 restarted after its daemon crashed or was killed")
	report(map[string]string{nodespec.CrashLabel: "malformed"})
	w.want()
}
