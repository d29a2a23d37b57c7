package fakeswarm

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/moby/moby/api/types/swarm"
	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/pki"
	"github.com/skep-dev/skep/internal/core/task/rollout"
)

// serveDefaults answers as a swarm with two services, whose defaults are those of the last request.
func (f *Swarm) serveDefaults(w http.ResponseWriter, r *http.Request) {
	resp := new(skepv1.ListDefaultsResponse)
	var req skepv1.ChangeDefaultsRequest
	if r.Method == http.MethodPost {
		_ = json.NewDecoder(r.Body).Decode(&req)
		web := &skepv1.HardenedService{Name: "shop_web", Gets: req.Set, Running: 3, Behind: 2}
		resp.Services = []*skepv1.HardenedService{web, {Name: "shop_db", Without: []string{"all"}, Running: 1}}
		if len(req.Set) > 0 {
			resp.Defaults = []*skepv1.StackDefaults{{Stack: req.Stack, Values: req.Set}}
		}
	}
	data, _ := protojson.Marshal(resp)
	_, _ = w.Write(data)
}

// loadResponse is a manager's response to a request for load statistics.
const loadResponse = `{"nodes":[{"id":"n1","name":"n1","used":{"cpus":1.25,"memory_bytes":1610612736,` +
	`"received_bytes_per_second":1500,"sent_bytes_per_second":0},` +
	`"reserved":{"cpus":0.5,"memory_bytes":536870912},"has":{"cpus":4,"memory_bytes":8589934592}},` +
	`{"id":"n2","name":"n2","has":{"cpus":4,"memory_bytes":8589934592}},{"id":"n3","name":"n3","error":"node n3 is down"}],` +
	`"tasks":[{"id":"t1","name":"web.1","service":"web","node":"n1","used":{"cpus":1,"memory_bytes":1048576,` +
	`"received_bytes_per_second":10,"sent_bytes_per_second":20},` +
	`"reserved":{"cpus":0.5,"memory_bytes":536870912},"limit":{"cpus":0,"memory_bytes":1073741824}},` +
	`{"name":"mine","node":"n1","used":{"cpus":0.005,"memory_bytes":5242880,"received_bytes_per_second":-1,"sent_bytes_per_second":-1}}]}`

// serveSkep serves the Skep API, mostly with fixed responses.
func (f *Swarm) serveSkep(w http.ResponseWriter, r *http.Request, path string) {
	switch {
	case path == "/skep/v1/plan":
		_, _ = w.Write([]byte(cmp.Or(f.Plan, `{}`)))
	case path == "/skep/v1/variables":
		_, _ = w.Write([]byte(cmp.Or(f.Variables, `{}`)))
	case r.Method == http.MethodGet && isEmptyList(path):
		_, _ = w.Write([]byte(`{}`))
	case path == "/skep/v1/host-paths/find":
		_, _ = w.Write([]byte(`{"unanswered":["n1"]}`))
	case path == "/skep/v1/logs":
		f.serveLogs(w, r.URL.Query().Get("of"))
	case path == "/skep/v1/services/report/runs/cancel":
		_, _ = w.Write([]byte(`{"service_id":"report","service_name":"report","number":"7"}`))
	case path == "/skep/v1/services/report/runs":
		_, _ = w.Write([]byte(`{"runs":[{"number":"7","state":"STATE_STOPPED","reason":"a user canceled it",` +
			`"started":"2030-01-01T00:00:00Z","ended":"2030-01-01T00:01:30Z"}]}`))
	case strings.HasSuffix(path, "/rollout"):
		f.serveRollout(w, strings.Split(path, "/")[4])
	case r.Method == http.MethodPost && strings.HasSuffix(path, "/deployment"):
		f.serveSubmission(w, r)
	case strings.HasSuffix(path, "/summaries/summary/watch"):
		f.serveVerdict(w)
	case path == "/skep/v1/services" && f.Summaries != "":
		_, _ = w.Write([]byte(f.Summaries))
	case path == "/skep/v1/overview" && f.Overview != "":
		_, _ = w.Write([]byte(f.Overview))
	case path == "/skep/v1/volumes/protection":
		_, _ = fmt.Fprintf(w, `{"on":%t}`, f.ProtectsVolumes)
	case path == "/skep/v1/events":
		f.serveEvents(w, r)
	case path == "/skep/v1/load" && r.URL.Query().Get("service") == "nothing":
		reject(w, 404, "service nothing not found")
	case path == "/skep/v1/load" && r.URL.Query().Get("hour") == "true":
		_, _ = w.Write([]byte(`{"nodes":[{"name":"n1","has":{"cpus":2},"hour":{"cpus":[-1,0,0.5,1,1.5,2]}}],` +
			`"tasks":[{"name":"web.1","node":"n1","hour":{"cpus":[-1,-1,0,0.1,0.2,0.1]}}]}`))
	case path == "/skep/v1/load/history":
		_, _ = w.Write([]byte(historyResponse))
	case path == "/skep/v1/load":
		_, _ = w.Write([]byte(loadResponse))
	case path == "/skep/v1/registries" && r.Method == http.MethodPost:
		var login struct{ Registry, Username, Password string }
		_ = json.NewDecoder(r.Body).Decode(&login)
		if login.Password != "honey" {
			reject(w, 401, "Get \"https://%s/v2/\": unauthorized: incorrect username or password", login.Registry)
			return
		}
		f.Logins = append(f.Logins, login.Registry+" "+login.Username)
		_, _ = w.Write([]byte(`{}`))
	case path == "/skep/v1/registries":
		_, _ = w.Write([]byte(`{"logins":[{"registry":"docker.io","username":"bee"},{"registry":"registry.test:5000","username":"deploy"}]}`))
	case strings.HasPrefix(path, "/skep/v1/registries/"):
		f.Logins = append(f.Logins, "-"+strings.TrimPrefix(path, "/skep/v1/registries/"))
		_, _ = w.Write([]byte(`{}`))
	case path == "/skep/v1/services/web/pause" || path == "/skep/v1/services/web/resume":
		_, _ = w.Write([]byte(`{"state":"paused"}`))
	case path == "/skep/v1/stacks/s/history":
		_, _ = w.Write([]byte(`{"revisions":[{"number":"2","who":"cn=ci","current":true,"steps":[{"kind":"service","name":"s_a",` +
			`"action":"update","changes":[{"what":"image","from":"x:1","to":"x"}]},` +
			`{"kind":"service","name":"s_b","action":"remove"}]},{"number":"1","who":"cn=ops"}]}`))
	case path == "/skep/v1/stacks/s/return":
		_, _ = w.Write([]byte(`{"number":"1","plan":{"id":"4f1c2a77b0c93d5e","steps":[{"kind":"service","name":"s_a",` +
			`"action":"update","replaced":1,"changes":[{"what":"image","from":"x","to":"x:1"}]},` +
			`{"kind":"service","name":"s_b","action":"create","added":2}]}}`))
	case path == "/skep/v1/services/web/history" && r.URL.Query().Get("from") != "":
		_, _ = w.Write([]byte(`{"compared":[{"what":"image","from":"app:1","to":"app:2"}]}`))
	case path == "/skep/v1/services/web/history":
		_, _ = w.Write([]byte(`{"revisions":[{"number":"12","who":"cn=ci","changes":[{"what":"image","from":"app:1","to":"app:2"},` +
			`{"what":"environment TZ","from":"set","to":"set"}]},` +
			`{"number":"11","current":true,"changes":[]},{"number":"10","who":"cn=ops"}]}`))
	case path == "/skep/v1/services/web/return":
		if r.URL.Query().Get("revision") == "3" {
			reject(w, 404, "the swarm remembers no revision 3 of service web: `skep history web` lists those that it does")
			return
		}
		_, _ = w.Write([]byte(`{"number":"10","changes":[{"what":"image","from":"app:2","to":"app:1"}]}`))
	case path == "/skep/v1/explain" && r.URL.Query().Get("target") == "web":
		_, _ = w.Write([]byte(`{"serviceId":"s1","serviceName":"web","notes":["1 task waits for a ` +
			`node"],"tasks":[{"taskId":"t1","name":"web.1",` +
			`"state":"pending","desiredState":"running","error":"no suitable ` +
			`node","refusals":[{"filter":"constraint","reason":"node.role==worker","nodeIds":["n1"],"nodeNames":["n1"]}]}]}`))
	case path == "/skep/v1/networks/encrypt" && r.Method == http.MethodPost:
		_, _ = w.Write([]byte(`{"networks":["back","ingress"],"firstPort":21820,"lastPort":22819}`))
	case path == "/skep/v1/networks/check" && r.Method == http.MethodPost:
		if q := r.URL.Query().Get("target"); q == "nothing" {
			reject(w, 404, "there is no network or service nothing")
			return
		} else if q == "clean" {
			_, _ = w.Write([]byte(`{"nodes":[{"nodeId":"n1","nodeName":"n1"},{"nodeId":"n2","nodeName":"n2","unchecked":"the node is down"}]}`))
			return
		}
		_, _ = w.Write([]byte(`{"nodes":[{"nodeId":"n1","nodeName":"n1","differences":[{"kind":"link","networkIds":["x"],` +
			`"networkNames":["back"],"text":"bridge is missing","mended":true}]},` +
			`{"nodeId":"n2","nodeName":"n2","unchecked":"no ` +
			`answer","missing":true},{"nodeId":"n3","nodeName":"n3","refused":[{"from":{"name":"s_a.1"},"to":{"address":"10.0.1.7"},` +
			`"protocol":6,"port":5432,"packets":"12"}],"differences":[{"kind":"rules","text":"rules differ"}],"error":"no room"}]}`))
	case path == "/skep/v1/networks/policies":
		f.servePolicies(w, r)
	case path == "/skep/v1/networks/reach":
		serveReach(w, r)
	case path == "/skep/v1/consents":
		allowed := "false"
		if r.Method == http.MethodPost {
			allowed = "true"
		}
		_, _ = fmt.Fprintf(w, `{"consents":[{"name":"privileged","allowed":%s,"meaning":"run privileged `+
			`containers","services":["a","b"]},{"name":"devices","meaning":"use devices"}]}`, allowed)
	case strings.HasPrefix(path, "/skep/v1/users"):
		f.serveUsers(w, r)
	case path == "/skep/v1/whoami":
		_, _ = w.Write([]byte(`{"who":"user alice","role":"operator","user":"alice","stacks":["shop"],"ends":"2099-01-02T12:00:00Z"}`))
	case path == "/skep/v1/defaults":
		f.serveDefaults(w, r)
	case path == "/skep/v1/policies":
		mode := "off"
		if r.Method == http.MethodPost {
			mode = "enforce"
		}
		_, _ = fmt.Fprintf(w, `{"policies":[{"rule":"no-floating-tags","meaning":"images without a `+
			`version","mode":%q,"values":["latest"],"except":["monitoring"],`+
			`"findings":[{"service":"s_a","what":"image x:latest","instead":"write a `+
			`tag"}]},{"rule":"no-devices","meaning":"devices","mode":"enforce"}]}`, mode)
	case path == "/skep/v1/explain":
		reject(w, 404, "no such service or task: %s", r.URL.Query().Get("target"))
	default:
		reject(w, 404, "page not found")
	}
}

// isEmptyList reports whether a path is that of records which deployments read, and of which the fake has none.
func isEmptyList(path string) bool {
	kind, rest, _ := strings.Cut(strings.TrimPrefix(path, "/skep/v1/"), "/")
	switch kind {
	case "imported-projects", "project-volumes", "stack-copies":
		return true
	case "git", "teams", "volumes":
		return rest == ""
	}
	return false
}

// serveLogs answers with two lines of the first task of a service, or of a task.
func (f *Swarm) serveLogs(w http.ResponseWriter, of string) {
	i := slices.IndexFunc(f.Tasks, func(t swarm.Task) bool { return t.ID == of || t.ServiceID == "id-"+of })
	if i < 0 {
		reject(w, 404, "there is no service, stack, node or task %s", of)
		return
	}
	t := f.Tasks[i]
	const line = `{"task":"%s.%d","node":%q,"stream":%q,"line":%q}` + "\n"
	service := f.Services[t.ServiceID].Spec.Name
	_, _ = fmt.Fprintf(w, line, service, t.Slot, t.NodeID, "stdout", "hello")
	_, _ = fmt.Fprintf(w, line, service, t.Slot, t.NodeID, "stderr", "oops")
}

// serveRollout answers with what the update status and the tasks of a service show. Without a status, it has succeeded
// if all tasks run and none has failed.
func (f *Swarm) serveRollout(w http.ResponseWriter, name string) {
	s := f.Find(name)
	if s == nil {
		reject(w, 404, "service %s not found", name)
		return
	}
	p := RolloutProgress(*s, slices.DeleteFunc(slices.Clone(f.Tasks), func(t swarm.Task) bool { return t.ServiceID != s.ID }))
	if r := p.GetRollout(); r.GetPhase() == rollout.Pending && len(p.GetFailures()) == 0 &&
		p.GetRunning()+p.GetCompleted() == p.GetWanted() {
		r.Phase = rollout.Succeeded
	}
	p.Rollout.Id = 1
	if f.Rollout != nil {
		f.Rollout(p)
	}
	data, _ := protojson.Marshal(p)
	_, _ = w.Write(data)
}

// serveEvents answers with two events, or none for a name, and records the query.
func (f *Swarm) serveEvents(w http.ResponseWriter, r *http.Request) {
	f.Calls = append(f.Calls, r.URL.RawQuery)
	if r.URL.Query().Get("name") != "" {
		_, _ = w.Write([]byte(`{}`))
		return
	}
	_, _ = w.Write([]byte(`{"events":[{"id":"7","time":"2026-01-02T03:04:06Z","level":"error","count":3,` +
		`"text":"Task of web failed on n1: exit code 1"},` +
		`{"id":"4","time":"2026-01-02T03:04:05Z","level":"info","count":1,"text":"Service web created","who":"user ci"}]}`))
}

// servePolicies answers about network policies; nothing is closed but what is asked for.
func (f *Swarm) servePolicies(w http.ResponseWriter, r *http.Request) {
	body, _ := io.ReadAll(r.Body)
	var compact bytes.Buffer
	_ = json.Compact(&compact, body) // a GET has no body
	text := compact.String()
	f.Calls = append(f.Calls, text)
	const open = `{"id":"n1","name":"shop_default","services":[{"service":"shop_db"},{"service":"shop_web"},{"service":"shop_worker"}]}`
	const closed = `{"id":"n1","name":"shop_default","closed":true,"services":[{"service":"shop_db",` +
		`"allowed":["shop_web:5432"],"refused":["shop_worker"]},` +
		`{"service":"shop_web","refused":["shop_db","shop_worker"]},{"service":"shop_worker","allowed":["shop_*"]}]}`
	switch {
	case r.Method == http.MethodGet:
		_, _ = w.Write([]byte(`{"networks":[` + open + `]}`))
	case strings.Contains(text, `"outward"`):
		_, _ = w.Write([]byte(`{"outward":[{"rule":"not cloud-credentials"},{"stack":"shop","rule":"198.51.100.0/24"}],"leaving":["old ` +
			`(Docker Engine): shop_db"]}`))
	case strings.Contains(text, `"open"`):
		_, _ = w.Write([]byte(`{"networks":[` + open + `]}`))
	default:
		_, _ = w.Write([]byte(`{"networks":[` + closed + `],"closes_new":true,"notes":["service shop_db: label skep.reach lets shop_wbe in, ` +
			`but there is no such service"]}`))
	}
}

func serveReach(w http.ResponseWriter, r *http.Request) {
	if r.URL.Query().Get("from") == "shop_web" {
		_, _ = w.Write([]byte(`{"reachable":true,"from":"shop_web","to":"shop_db:5432","reasons":["network shop_default is open"]}`))
		return
	}
	_, _ = w.Write([]byte(`{"from":"shop_worker","to":"shop_db:5432","reasons":["network shop_default is closed"],"command":"docker ` +
		`service update --label-add 'skep.reach=worker:5432' shop_db"}`))
}

// serveUsers certifies any user, and lists a fixed set.
func (f *Swarm) serveUsers(w http.ResponseWriter, r *http.Request) {
	if r.Method == http.MethodGet {
		now := time.Now()
		_, _ = w.Write([]byte(`{"users":[` +
			`{"user":{"name":"alice","role":"operator","stacks":["shop","blog"],"madeBy":"uid=0","certificates":[{"digest":"1",` +
			`"made":"2020-01-01T00:00:00Z","ends":"2099-01-02T12:00:00Z"}]},"created":"2020-01-01T12:00:00Z"},` +
			`{"user":{"name":"bob","role":"admin","certificates":[{"digest":"2","made":"2020-01-01T00:00:00Z","ends":"` +
			now.Add(time.Hour).UTC().Format(time.RFC3339) + `"}]},"created":"2020-01-01T12:00:00Z"},` +
			`{"user":{"name":"carol","role":"viewer","certificates":[{"digest":"3","made":"2020-01-01T00:00:00Z",` +
			`"ends":"2020-02-02T12:00:00Z"}]},"created":"2020-01-01T12:00:00Z"},` +
			`{"user":{"name":"dan","role":"viewer","certificates":[{"link":"4","digest":"5","made":"2020-01-01T00:00:00Z",` +
			`"ends":"2099-01-02T12:00:00Z"}]},"created":"2020-01-01T12:00:00Z"}]}`))
		return
	}
	var req struct {
		Name, Role  string
		Stacks      []string
		Certificate struct {
			CSR        []byte
			Life, Host string
			Link       string
			Port       int
		}
	}
	if err := json.NewDecoder(r.Body).Decode(&req); err != nil && r.Method != http.MethodDelete {
		reject(w, 400, "%v", err)
		return
	}
	if req.Certificate.Link != "" {
		_, _ = fmt.Fprintf(w, `{"user":{"name":%q,"role":%q},"info":{"ends":"2099-01-02T12:00:00Z"},"page":"https://%s:%d/"}`,
			req.Name, req.Role, req.Certificate.Host, req.Certificate.Port)
		return
	}
	if len(req.Certificate.CSR) == 0 { // to change or remove one
		_, _ = w.Write([]byte(`{"user":{"name":"alice","role":"viewer"}}`))
		return
	}
	now := time.Now()
	root, err := pki.NewUsersRoot(rand.Reader, now)
	if err != nil {
		reject(w, 500, "%v", err)
		return
	}
	life, _ := time.ParseDuration(req.Certificate.Life)
	certPEM, cert, err := root.IssueUser(rand.Reader, now, req.Certificate.CSR, req.Name, life)
	if err != nil {
		reject(w, 400, "%v", err)
		return
	}
	data, _ := protojson.Marshal(&skepv1.UserCertificateResponse{
		Certificate: certPEM, Authority: root.CertPEM, User: &skepv1.User{Name: req.Name, Role: req.Role, Stacks: req.Stacks},
		Warnings: []string{"the port is taken"},
		Info:     &skepv1.UserCertificate{Digest: pki.Digest(cert), Ends: timestamppb.New(cert.NotAfter), Host: "10.0.0.1", Port: 2376},
	})
	_, _ = w.Write(data)
}

// historyResponse has a replica that leaks memory, a route that fails, and a node that is down.
const historyResponse = `{"start":"2030-01-01T00:00:00Z","step_seconds":3600,"steps":4,
"nodes":[{"name":"n1","limit":{"cpus":2},"peak_cpus":[-1,0.2,1.5,0.2],"peak_memory_bytes":[-1,1e9,2e9,1e9]},
{"name":"n2","error":"node n2 is down","peak_cpus":[-1,-1,-1,-1],"peak_memory_bytes":[-1,-1,-1,-1]}],
"replicas":[{"name":"web.1","nodes":["n1"],"peak_cpus":[-1,0,0.01,0],"peak_memory_bytes":[-1,1e7,1e7,1e7],"starts":[0,1,0,0]},
{"name":"web.2","nodes":["n1"],"limit":{"memory_bytes":536870912},"peak_cpus":[-1,0,1,0],"peak_memory_bytes":[-1,1e8,5e8,1e7],
"starts":[0,1,0,1],"memory_kills":[0,0,1,0]}],
"routes":[{"name":"web.test","service":"web","requests":[-1,0,900,100],"errors":[-1,0,12,0],"peak_requests_per_minute":[-1,0,60,5],
"slowest_seconds":[-1,-1,4.2,0.1],"period_p95_seconds":0.08}],
"events":[{"time":"2030-01-01T01:30:00Z","level":"info","text":"Service web updated: image web:1 → web:2","who":"anna"}]}`
