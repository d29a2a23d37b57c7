package reason

import (
	"errors"
	"fmt"
	"io"
	"slices"
	"testing"

	"github.com/skep-dev/skep/api"
)

func TestLegacyTexts(t *testing.T) {
	for text, want := range map[string]Reason{
		"":                 {},
		"no suitable node": New(NoSuitableNode),
		"no suitable node (insufficient resources on 2 nodes)":                         New(NoSuitableNode, InsufficientResources),
		"no suitable node (waiting for the move of volume db to node n2)":              New(NoSuitableNode, VolumesHeld),
		"no suitable node (stopped for the backup of db.1)":                            New(NoSuitableNode, VolumesHeld),
		"no suitable node (its data is on node a, which has a minute to return)":       New(NoSuitableNode, VolumeNodeAway),
		"network front has no free address left in 10.0.0.0/29 (5 in use)":             {Codes: []Code{NoFreeAddress}, Subject: "front"},
		"task: non-zero exit (255): the node restarted":                                New(NodeFault),
		"task: non-zero exit (1); last log lines: the node restarted":                  {},
		"task: non-zero exit (137): dockerexec: unhealthy container":                   New(Unhealthy),
		"not ready: connection refused":                                                New(NotReady),
		"stopped because it wrote /data/a outside db, which is no longer mounted":      New(FormerMount),
		"task: dockerexec: unhealthy container: last health check: the node restarted": New(Unhealthy),
	} {
		got := OfStatus(&api.TaskStatus{State: api.TaskState_FAILED, Err: text})
		if !slices.Equal(got.Codes, want.Codes) || got.Subject != want.Subject {
			t.Errorf("%q: got %v, want %v", text, got, want)
		}
	}
	message := "heartbeat failure together with most nodes, so nothing is replaced; its fenced tasks have stopped"
	if got := OfNode(&api.Node{Status: &api.NodeStatus{Message: message}}); !slices.Equal(got.Codes, []Code{MassOutage, LeasesExpired}) {
		t.Errorf("%q: got %v", message, got)
	}
}

func TestStoredReasonOverridesText(t *testing.T) {
	s := new(api.TaskStatus)
	SetError(s, "hook failed: the node restarted", Reason{})
	if OfStatus(s).Has(NodeFault) {
		t.Error("the output of a program was parsed")
	}
	SetError(s, "any text", New(NodeFault))
	if !OfStatus(s).Has(NodeFault) {
		t.Error("the code was not read")
	}
}

// Earlier versions copy a status, with the fields that they do not know, and change its text.
func TestStaleReasonIsIgnored(t *testing.T) {
	s := new(api.TaskStatus)
	SetError(s, "no suitable node", New(NoSuitableNode, VolumesHeld))
	s.Err = "not ready: timeout"
	if got := OfStatus(s); !slices.Equal(got.Codes, []Code{NotReady}) {
		t.Errorf("got %v", got)
	}
}

func TestWrap(t *testing.T) {
	err := fmt.Errorf("pull: %w", Wrap(io.EOF, New(ImageUnavailable)))
	if !OfError(err).Has(ImageUnavailable) || !errors.Is(err, io.EOF) || err.Error() != "pull: EOF" || len(OfError(io.EOF).Codes) > 0 {
		t.Errorf("%v has the reason %v", err, OfError(err))
	}
}
