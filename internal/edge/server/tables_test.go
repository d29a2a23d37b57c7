package server_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/json"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"github.com/moby/moby/client"

	"github.com/skep-dev/skep/api"
	skepclient "github.com/skep-dev/skep/client"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/edge/server"
	"github.com/skep-dev/skep/internal/platform/audit"
)

// The host of a dev swarm has no route to the manager's address, so the web UI prints no command with it.
func TestJoinHintOfDevSwarm(t *testing.T) {
	b, _, _ := withPages(t)
	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "swarm.json"), nil, 0o600); err != nil {
		t.Fatal(err)
	}
	b.role, b.daemon.dataRoot = "admin", filepath.Join(dir, "m1", "data")
	form, _ := b.plan(url.Values{"action": {"join"}, "role": {"worker"}, "uses": {"1"}, "hours": {"1"}})
	if status, _, text := b.do("POST", "apply", form); !strings.Contains(text, "SWMTKN-") || strings.Contains(text, "--join") {
		t.Errorf("the hint: %d %s", status, text)
	}
}

// TestNodeActions: a plan for a node says which tasks it stops and moves, and is done by whom the API lets.
func TestNodeActions(t *testing.T) {
	b, c, _ := withPages(t)
	b.role = "admin"
	self := must[client.NodeInspectResult](t)(c.NodeInspect(t.Context(), workerID, client.NodeInspectOptions{})).Node
	labels := url.Values{"action": {"labels"}, "node": {self.ID}, "labels": {"disk=ssd\r\nzone=a b\r\n"}}
	form, text := b.plan(labels)
	b.wants(text, "label disk=ssd is new", "skep nodes set --label-add disk=ssd --label-add 'zone=a b' w1")
	b.apply(form, "node?name=w1")

	here := simpleService("here", 2)
	here.TaskTemplate.Placement = &swarm.Placement{Constraints: []string{"node.labels.disk==ssd"}}
	must[client.ServiceCreateResult](t)(c.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: here}))
	everywhere := simpleService("everywhere", 0)
	everywhere.Mode = swarm.ServiceMode{Global: &swarm.GlobalService{}}
	must[client.ServiceCreateResult](t)(c.ServiceCreate(t.Context(), client.ServiceCreateOptions{Spec: everywhere}))
	awaitTasks(t, c, 2)
	for _, want := range []struct{ action, labels, text string }{
		{"labels", "zone=a b", "here: 2 tasks leave the node, and all would wait no suitable node (scheduling constraints not satisfied on 2 nodes)"},
		{"drain", "", "here, 2 tasks: cannot move 2 tasks would have nowhere to go: no suitable node (1 node not available for new tasks; scheduling constraints not satisfied on 1 node) Equivalent command skep drain w1"},
		{"activate", "", "Nothing would change"},
		{"promote", "", "role: worker → manager everywhere: 1 task starts Equivalent command skep nodes promote w1"},
	} {
		form := url.Values{"action": {want.action}, "node": {self.ID}}
		if want.labels != "" {
			form.Set("labels", want.labels)
		}
		if _, text := b.plan(form); !strings.Contains(text, want.text) {
			t.Errorf("%s: %s, want %q", want.action, text, want.text)
		}
	}
	labels.Set("labels", "=x")
	if status, _, text := b.do("POST", "plan", labels); status != http.StatusBadRequest || !strings.Contains(text, `"=x" is not of the form KEY=VALUE`) {
		t.Errorf("a label without name: %d %s", status, text)
	}
	form, _ = b.plan(url.Values{"action": {"join"}})
	form.Set("role", "worker")
	form.Set("uses", "3")
	form.Set("hours", "2")
	form, text = b.plan(form)
	b.wants(text, "admits 3 nodes as worker for 2 hours", "skep token create --role worker --uses 3 --ttl 2h")
	if status, _, text := b.do("POST", "apply", form); status != http.StatusOK || !strings.Contains(text, "skep up --join SWMTKN-") {
		t.Errorf("the command for another machine: %d %s", status, text)
	}
	b.role = "operator"
	if status, _, _ := b.do("POST", "apply", form); status != http.StatusForbidden {
		t.Errorf("an operator makes a token: %d", status)
	}
	if _, page, _ := b.do("GET", "nodes", nil); !strings.Contains(page, `<button id="do-drain-`+self.ID+`" disabled`) {
		t.Errorf("an operator may press the button:\n%s", page)
	}
}

// TestRotateAction: a secret gets a new value, which no page has.
func TestRotateAction(t *testing.T) {
	b, c, _ := withPages(t)
	made := must[client.SecretCreateResult](t)(c.SecretCreate(t.Context(), client.SecretCreateOptions{Spec: swarm.SecretSpec{Annotations: swarm.Annotations{Name: "password"}, Data: []byte("correcthorse1")}}))
	form := url.Values{"action": {"rotate"}, "secret": {made.ID}, "value": {"correcthorse2"}}
	for _, id := range []string{made.ID, "gone"} {
		form.Set("secret", id)
		if status, page, _ := b.do("POST", "plan", form); strings.Contains(page, "correcthorse") {
			t.Errorf("secret %s: a page (%d) has a value:\n%s", id, status, page)
		}
	}
	form.Set("secret", made.ID)
	form, text := b.plan(form)
	b.wants(text, "password gets a new value", "skep secret rotate password < FILE")
	b.apply(form, "secrets")
	list := must[client.SecretListResult](t)(c.SecretList(t.Context(), client.SecretListOptions{})).Items
	if len(list) != 2 {
		t.Errorf("after a rotation there are %d secrets, want the new value and the former", len(list))
	}
	_, _, text = b.do("GET", "secrets", nil)
	b.wants(text, "previous value", "Roll back")
	form, text = b.plan(url.Values{"action": {"unrotate"}, "secret": {"password"}})
	b.wants(text, "skep secret rollback password")
	b.apply(form, "secrets")
}

// TestChanges: the logs of managers come as one, silent managers are named, and who is no admin sees what
// was done with objects of the own scope.
func TestChanges(t *testing.T) {
	log, err := audit.Open(audit.Config{Dir: t.TempDir(), Log: slog.New(slog.DiscardHandler)})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	go func() { done <- log.Run(ctx) }()
	defer func() {
		cancel()
		if err := <-done; err != nil {
			t.Error(err)
		}
	}()
	d := newDaemon(t, false)
	if _, err := d.Init(t.Context(), swarm.InitRequest{ListenAddr: "0.0.0.0:2377"}); err != nil {
		t.Fatal(err)
	}
	if _, err := d.state.Update(t.Context(), func(tx *store.Tx) error {
		other := model.Clone(tx.Snapshot().Node(managerID))
		other.Id, other.Description.Hostname, other.Role = "manager2manager2manager2m", "m2", api.NodeRole_MANAGER
		return tx.Create(other)
	}); err != nil {
		t.Fatal(err)
	}
	handler := newAPI(d, server.APIConfig{Audit: log})
	for _, r := range []audit.Record{
		{Who: "cn=ci", From: "192.0.2.9:1", What: "POST /services/{id}/update", Object: "shop_web", Outcome: audit.Done},
		{Who: "cn=ci", What: "DELETE /services/{id}", Object: "shop_web", Outcome: audit.Refused},
		{Who: "cn=ops", What: "GET /swarm/unlockkey", Outcome: audit.Done},
	} {
		log.Add(r)
	}
	for role, want := range map[string]string{
		"admin":  "cn=ci POST /services/{id}/update 192.0.2.9:1; cn=ci DELETE /services/{id} ; cn=ops GET /swarm/unlockkey ; ",
		"viewer": "cn=ci POST /services/{id}/update ; ",
	} {
		r := httptest.NewRequest(http.MethodGet, "/skep/v1/changes", nil)
		cert := &x509.Certificate{Subject: pkix.Name{CommonName: "carol", OrganizationalUnit: []string{"skep-" + role}}}
		r.TLS = &tls.ConnectionState{PeerCertificates: []*x509.Certificate{cert}, VerifiedChains: [][]*x509.Certificate{{cert}}}
		w := httptest.NewRecorder()
		handler.ServeHTTP(w, r)
		var answer skepclient.Changes
		if err := json.Unmarshal(w.Body.Bytes(), &answer); err != nil || w.Code != http.StatusOK {
			t.Fatalf("%d %s %v", w.Code, w.Body, err)
		}
		got := ""
		for _, c := range answer.Records {
			got += c.Who + " " + c.What + " " + c.From + "; "
		}
		if got != want {
			t.Errorf("%s sees %q, want %q", role, got, want)
		}
		if len(answer.Missing) != 1 || answer.Missing[0].Node != "m2" {
			t.Errorf("silent are %v, want m2", answer.Missing)
		}
	}
}

// awaitTasks waits until so many tasks run: the orchestrator works beside the test.
func awaitTasks(t *testing.T, c *client.Client, want int) {
	t.Helper()
	for end := time.Now().Add(10 * time.Second); ; time.Sleep(5 * time.Millisecond) {
		running := 0
		for _, task := range must[client.TaskListResult](t)(c.TaskList(t.Context(), client.TaskListOptions{})).Items {
			if task.DesiredState == swarm.TaskStateRunning && task.Status.State == swarm.TaskStateRunning {
				running++
			}
		}
		if running == want {
			return
		}
		if time.Now().After(end) {
			t.Fatalf("%d tasks run, want %d", running, want)
		}
	}
}
