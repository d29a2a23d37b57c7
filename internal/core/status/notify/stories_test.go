package notify

import (
	"crypto/hmac"
	"crypto/sha256"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/secretspec"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/golden"
)

// TestStories runs testdata/*.txt for the target "ops". The commands are:
//
//	problem KIND CODE NAMES TEXT…  sets the problem with a code; NAMES are separated by commas, or -
//	because CODE CAUSE             makes a problem the consequence of another
//	gone CODE                      removes a problem
//	update SERVICE STATE TEXT…     sets the update status of a service
//	mute SERVICE, stack NAME       mute a service, and limit the target to a stack
//	wait TIME, leader              let time pass, and elect a new leader
//	refuse, accept, queue          say whether the target takes messages, and count those that wait
func TestStories(t *testing.T) {
	golden.Stories(t, func(t *testing.T) golden.Executor {
		w := &story{
			t: t, now: time.Date(2030, 1, 1, 0, 0, 0, 0, time.UTC), problems: map[string]*skepv1.Problem{}, services: map[string]*api.Service{},
			plan: Plan{Record: NewRecord(&skepv1.NotifyTarget{Name: "ops"}, nil)},
		}
		return func(_ int, words []string) []string {
			w.out = nil
			w.execute(words[0], words[1:])
			w.decide()
			return w.out
		}
	})
}

type story struct {
	t        *testing.T
	now      time.Time
	problems map[string]*skepv1.Problem
	services map[string]*api.Service
	plan     Plan
	refusing bool
	ids      int
	out      []string
}

func (w *story) execute(command string, args []string) {
	service := func() *api.Service {
		if w.services[args[0]] == nil {
			w.services[args[0]] = &api.Service{Id: args[0], Spec: &api.ServiceSpec{Annotations: &api.Annotations{Name: args[0]}}}
		}
		return w.services[args[0]]
	}
	switch command {
	case "problem":
		w.problems[args[1]] = &skepv1.Problem{
			Kind: args[0], Code: args[1], Names: secretspec.ListOf(strings.TrimPrefix(args[2], "-")), Text: strings.Join(args[3:], " "),
		}
		w.problems[args[1]].Headline, _, _ = strings.Cut(w.problems[args[1]].GetText(), ": ")
	case "because":
		w.problems[args[1]].Consequences = []*skepv1.Problem{w.problems[args[0]]}
		delete(w.problems, args[0])
	case "gone":
		delete(w.problems, args[0])
	case "update":
		s := service()
		u := &api.UpdateStatus{
			State: api.UpdateStatus_UpdateState(api.UpdateStatus_UpdateState_value[args[1]]), Message: strings.Join(args[2:], " "),
			StartedAt: s.GetUpdateStatus().GetStartedAt(),
		}
		s.UpdateStatus = u
		if args[1] == "UPDATING" {
			u.StartedAt = timestamppb.New(w.now)
		}
	case "mute":
		service().Spec.Annotations.Labels = map[string]string{workload.NotifyLabel: workload.NotifyNone}
	case "stack":
		w.plan.Record.Target.Stacks = args
	case "wait":
		d, _ := time.ParseDuration(args[0])
		end := w.now.Add(d)
		for !w.plan.Wake.IsZero() && !w.plan.Wake.After(end) {
			w.now = w.plan.Wake
			w.decide()
		}
		w.now = end
	case "leader":
		w.plan.Since = nil
	case "refuse", "accept":
		w.refusing = command == "refuse"
	case "queue":
		w.out = []string{fmt.Sprintf("%d queued, %d dropped", len(w.plan.Record.GetQueue()), w.plan.Record.GetDropped())}
	default:
		w.t.Fatalf("unknown command %s", command)
	}
}

func (w *story) decide() {
	tx := store.Begin(store.Empty(), 1, w.now)
	for _, s := range w.services {
		if err := tx.Create(model.Clone(s)); err != nil {
			w.t.Fatal(err)
		}
	}
	var problems []*skepv1.Problem
	for _, code := range slices.Sorted(maps.Keys(w.problems)) {
		problems = append(problems, w.problems[code])
	}
	target := w.plan.Record.GetTarget()
	w.plan = Decide(View{
		Record: w.plan.Record, Findings: Findings(tx.Snapshot(), target, problems), Since: w.plan.Since, Clock: w.now,
		NewID: func() string { w.ids++; return strconv.Itoa(w.ids) },
	}, w.now)
	if !w.plan.Wake.IsZero() && !w.plan.Wake.After(w.now) {
		w.t.Fatalf("at %v, the plan wakes at %v", w.now, w.plan.Wake)
	}
	if w.refusing {
		return
	}
	for _, m := range w.plan.Record.GetQueue() {
		w.out = append(w.out, fmt.Sprintf("message %s of %s", m.GetId(), m.GetTime().AsTime().Format(time.TimeOnly)))
		w.out = append(w.out, strings.Split(Summary(target, m), "\n")...)
	}
	w.plan.Record.Queue = nil
}

func TestQueueIsBounded(t *testing.T) {
	p, now := Plan{Record: NewRecord(new(skepv1.NotifyTarget), nil)}, time.Unix(1, 0)
	for i := range maxQueue + 5 {
		var findings []Finding
		for j := range 3 * maxItems {
			findings = append(findings, Finding{Subjects: map[string]string{fmt.Sprint(i, "/", j): "web"}, Event: true, Urgent: true})
		}
		p = Decide(View{Record: p.Record, Findings: findings, Since: p.Since, NewID: func() string { return strconv.Itoa(i) }}, now)
	}
	if q := p.Record.GetQueue(); len(q) != maxQueue || q[0].GetId() != "5" || len(q[0].GetItems()) != maxItems+1 || p.Record.GetDropped() != 5 {
		t.Errorf("%d messages from %s with %d items, %d dropped", len(q), q[0].GetId(), len(q[0].GetItems()), p.Record.GetDropped())
	}
}

func TestRender(t *testing.T) {
	n := &skepv1.Notification{Id: "m1", Time: timestamppb.New(time.Unix(0, 0)), Items: []*skepv1.NotificationItem{
		{Status: Problem, Code: "crash-loop", Severity: "down", Text: "<!all>", Command: "skep status", Keys: []string{"k"}},
	}}
	for format, want := range map[string]string{
		Text:  "[ops] Problem: <!all>. Run `skep status`\n",
		Slack: `{"text":"[ops] Problem: \u0026lt;!all\u0026gt;. Run ` + "`skep status`" + `"}`,
		JSON: `{"id":"m1","time":"1970-01-01T00:00:00Z","swarm":"s1","target":"ops","text":"[ops] Problem: \u003c!all\u003e. Run ` +
			"`skep status`" + `","items":[{"status":"problem","code":"crash-loop","severity":"down","text":"\u003c!all\u003e",` +
			`"command":"skep status","keys":["k"]}]}`,
	} {
		header, body := Render(&skepv1.NotifyTarget{Name: "ops", Format: format, Key: "key"}, "s1", n)
		mac := hmac.New(sha256.New, []byte("key"))
		mac.Write([]byte(want))
		if string(body) != want || header["X-Skep-Signature"] != fmt.Sprintf("sha256=%x", mac.Sum(nil)) || header["X-Skep-Id"] != "m1" {
			t.Errorf("%s: got %v %s, want %s", format, header, body, want)
		}
	}
}

func TestCheck(t *testing.T) {
	const secret = "https://hooks.example/secret"
	for want, target := range map[string]*skepv1.NotifyTarget{
		"the name":             {Name: secret, Url: secret, Format: Text},
		"give a URL":           {Name: "ops"},
		"the URL must":         {Name: "ops", Url: "hooks.example/secret", Format: Text},
		"the heartbeat URL":    {Name: "ops", HeartbeatUrl: "ftp://hooks.example/secret"},
		"only to messages":     {Name: "ops", HeartbeatUrl: secret, Stacks: []string{"shop"}},
		`"mail" must be json`:  {Name: "ops", Url: secret, Format: "mail"},
		"at least 16":          {Name: "ops", Url: secret, Format: JSON, Key: "secret"},
		"not the name of a st": {Name: "ops", Url: secret, Format: Text, Stacks: []string{"a b"}},
	} {
		if err := Check(target); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("got %v, want an error with %q and without the URL", err, want)
		}
	}
}
