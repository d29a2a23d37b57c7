package netcmd_test

import (
	"encoding/json"
	"net"
	"net/http"
	"net/http/httptest"
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/internal/sim/clitest"
)

// TestNetAllow checks the output with and without other firewalls, and with --off.
func TestNetAllow(t *testing.T) {
	chains := []string{"chain FORWARD of table ip filter"}
	allowed := true
	l, err := net.Listen("unix", filepath.Join(t.TempDir(), "s"))
	if err != nil {
		t.Fatal(err)
	}
	s := &httptest.Server{Listener: l, Config: &http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path != "/skep/v1/firewall" {
			return
		}
		var req struct{ Allow *bool }
		if err := json.NewDecoder(r.Body).Decode(&req); err != nil || req.Allow == nil {
			t.Errorf("asks for %v, %v", req, err)
			return
		}
		allowed = *req.Allow
		if !allowed {
			chains = []string{}
		}
		if err := json.NewEncoder(w).Encode(map[string][]string{"chains": chains}); err != nil {
			t.Error(err)
		}
	})}}
	s.Start()
	defer s.Close()
	host := "unix://" + l.Addr().String()
	for _, c := range []struct {
		args []string
		want string
	}{
		{[]string{"net", "allow"}, "added rules that accept packets of containers and other nodes to:\n  chain FORWARD of table ip filter\n"},
		{[]string{"--json", "net", "allow"}, "{\n  \"chains\": [\n    \"chain FORWARD of table ip filter\"\n  ]\n}\n"},
		{[]string{"net", "allow", "--off"}, "removed the rules for packets of containers from the other firewalls\n"},
		{[]string{"net", "allow"}, "no other firewall of this node drops packets of containers; if one does later, the node adds rules to it\n"},
	} {
		if out := clitest.Must(t, host, c.args...); out != c.want {
			t.Errorf("%v says %q, want %q", c.args, out, c.want)
		}
	}
	if !allowed {
		t.Error("the last command allows nothing")
	}
}
