package plugincmd

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/moby/moby/client"
)

func TestClusterVolumeUsesPlugin(t *testing.T) {
	daemon := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if strings.HasSuffix(r.URL.Path, "/volumes") {
			fmt.Fprint(w, `{"Volumes": [{"Name": "db", "Driver": "disks", "ClusterVolume": {}}, {"Name": "old", "Driver": "files"}]}`)
		} else {
			fmt.Fprint(w, "[]")
		}
	}))
	defer daemon.Close()
	d, err := client.New(client.WithHost("tcp://" + daemon.Listener.Addr().String()))
	if err != nil {
		t.Fatal(err)
	}
	defer d.Close()
	if err := checkUnused(t.Context(), d, "disks:latest"); err == nil || !strings.Contains(err.Error(), "used by cluster volume db") {
		t.Errorf("a CSI plugin: %v", err)
	}
	if err := checkUnused(t.Context(), d, "files:latest"); err != nil { // nodes keep it until its volumes are gone
		t.Errorf("a volume plugin: %v", err)
	}
}
