package servicecmd_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"filippo.io/age"
	"google.golang.org/protobuf/encoding/protojson"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/sim/clitest"
	"github.com/skep-dev/skep/internal/sim/fakeswarm"
)

// backupManager serves the given responses, by method and path below /skep/v1/volumes. A dump breaks off.
func backupManager(t *testing.T, responses map[string]string) (host string) {
	t.Helper()
	swarm := fakeswarm.New()
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, ok := responses[r.Method+" "+strings.TrimPrefix(fakeswarm.Path(r), "/skep/v1/volumes")]
		if !ok {
			swarm.ServeHTTP(w, r)
			return
		}
		if strings.HasSuffix(r.URL.Path, "/dump") {
			w.Header().Set("Content-Length", "1000")
		}
		_, _ = io.WriteString(w, body)
	}))
	t.Cleanup(server.Close)
	return "tcp://" + server.Listener.Addr().String()
}

func TestVolumeBackupOutput(t *testing.T) {
	const slot = `"slot": {"service": "db", "slot": 1}, "target": "nas"`
	for _, tt := range []struct{ command, status, want string }{
		{
			"backup", `"backups_requested": 2, "last": {"requests": 2, "snapshot": "4f2a91c7ff", "bytes": 1000, "warning": "it is small"}`,
			"the backup of db.1 succeeded: backup 4f2a91c7, 1kB\nwarning: it is small",
		},
		{"backup", `"backups_requested": 2, "last": {"requests": 2, "error": "full"}`, "the backup of db.1 failed: full"},
		{"backup", `"backups_requested": 1, "last": {"requests": 1}`, "no longer backed up"},
		{"test", `"tests_requested": 1, "last_test": {"requests": 1, "error": "damaged"}`, "the restore test of db.1 failed: damaged"},
		{"test", `"tests_requested": 1, "last_test": {"requests": 1, "error": "no task", "skipped": true}`, "db.1 has not passed: no task"},
		{"backups", `"since": null`, "pause   data      1kB    yes"},
	} {
		host := backupManager(t, map[string]string{
			"POST /backup": `{` + slot + `, "backups_requested": 2, "tests_requested": 1}`,
			"GET /backup":  `{"slots": [{` + slot + `, ` + tt.status + `}]}`,
			"GET /backups": `{"backups": [{"snapshot": "4f2a91c7ff", "mode": "pause", "volumes": ["data"], "bytes": 1000, "tested": true}]}`,
		})
		out, err := clitest.Run(t, host, "volume", tt.command, "data")
		if err != nil {
			out = err.Error()
		}
		if !strings.Contains(out, tt.want) {
			t.Errorf("volume %s with %s: %s", tt.command, tt.status, out)
		}
	}
}

func TestIncompleteDumpWritesNoFile(t *testing.T) {
	file := filepath.Join(t.TempDir(), "db.sql")
	_, err := clitest.Run(t, backupManager(t, map[string]string{"POST /dump": "half"}), "volume", "dump", "db", "-o", file)
	if _, missing := os.Stat(file); err == nil || !strings.Contains(err.Error(), "the dump of db is incomplete") || missing == nil {
		t.Errorf("error %v; the file: %v", err, missing)
	}
}

func TestRecoveryKey(t *testing.T) {
	host, file := backupManager(t, map[string]string{"POST /targets": `{"warnings": ["node w1: no restic"]}`}), filepath.Join(t.TempDir(), "key")
	out := clitest.Must(t, host, "volume", "target", "add", "nas", "/nas", "-o", file)
	data, err := os.ReadFile(file)
	key := strings.TrimSpace(string(data))
	if _, invalid := age.ParseX25519Identity(key); err != nil || invalid != nil || strings.Contains(out, key) || !strings.Contains(out, "node w1") {
		t.Fatalf("%v, %v: %s", err, invalid, out)
	}
	for name, path := range map[string]string{"Shop_db": "volumes/shop_db.1", "etcd.2": "volumes/etcd.2", "--swarm": "swarm"} {
		if got := clitest.Must(t, host, "volume", "key", name, "--key", file); got != backups.Password(key, path)+"\n" {
			t.Errorf("the password of %s is %q", name, got)
		}
	}
}

func TestRestoreUnderNameInUse(t *testing.T) {
	host := backupManager(t, map[string]string{
		"POST /restore": `{"kind": "RESTORE", "to": "w2", "volumes": [{"name": "copy"}]}`,
		"GET /backup":   `{}`,
		"GET ":          `{"slots": [{"service": "staging", "slot": 1, "current": {"hostname": "w1", "volumes": [{"name": "copy"}]}}]}`,
	})
	out, err := clitest.Run(t, host, "volume", "restore", "data", "--as", "copy", "--plan")
	if err != nil || !strings.Contains(out, "staging.1 keeps its copy on node w1: switch to the restored one with `skep volume assign staging.1 w2`") {
		t.Errorf("%v: %s", err, out)
	}
}

func TestRepeatedTargetAdd(t *testing.T) {
	identity, err := age.GenerateX25519Identity()
	if err != nil {
		t.Fatal(err)
	}
	host := backupManager(t, map[string]string{
		"GET /targets":  `{"targets": [{"name": "nas", "location": "rest:https://nas.example", "secret": "login", "swarm": true}]}`,
		"POST /targets": `{}`,
	})
	manager, err := url.Parse(strings.Replace(host, "tcp", "http", 1))
	if err != nil {
		t.Fatal(err)
	}
	added := make(chan *skepv1.BackupTarget, 1)
	recorder := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method != http.MethodPost {
			httputil.NewSingleHostReverseProxy(manager).ServeHTTP(w, r)
			return
		}
		var req skepv1.AddBackupTargetRequest
		body, _ := io.ReadAll(r.Body)
		if err := protojson.Unmarshal(body, &req); err != nil {
			t.Error(err)
		}
		added <- req.GetTarget()
		_, _ = io.WriteString(w, "{}")
	}))
	defer recorder.Close()
	for flags, want := range map[string]string{"--secret other": "other true", "--swarm=false": "login false", "--secret=": " true"} {
		args := strings.Fields("volume target add nas rest:https://nas.example --key - " + flags)
		if out, err := clitest.RunWithInput(t, identity.String(), "tcp://"+recorder.Listener.Addr().String(), args...); err != nil {
			t.Fatalf("%s: got %q, %v", flags, out, err)
		}
		if target := <-added; fmt.Sprint(target.GetSecret(), " ", target.GetSwarm()) != want {
			t.Errorf("%s: the secret and --swarm are not %q: %v", flags, want, target)
		}
	}
}
