package agent

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model/workload"
	"github.com/skep-dev/skep/internal/core/task/logs"
	"github.com/skep-dev/skep/internal/platform/logflow"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

// logEngine provides only a log for each container. A line's position is its number. A line that ends with a backslash
// is partial.
type logEngine struct {
	Engine

	lines map[string][]string
	// later are lines that a log has only when it is read from a position.
	later []string
}

// logTime is when line n of t1 was written; t2 wrote its own half a second later.
func logTime(n int) time.Time { return time.Unix(int64(1000+n), 0) }

func (e logEngine) Logs(_ context.Context, id string, o runtime.LogOptions, write func(runtime.LogLine) error) error {
	begin, later := int(o.From.Offset), time.Duration(0)
	if id == "t2" {
		later = time.Second / 2
	}
	if o.Tail >= 0 && begin == 0 {
		begin = max(0, len(e.lines[id])-o.Tail)
	}
	lines := e.lines[id]
	if o.From.Offset > 0 {
		lines = slices.Concat(lines, e.later)
	}
	for i, text := range lines[begin:] {
		n := begin + i
		stderr := strings.HasPrefix(text, "err")
		if stderr && !o.Stderr || !stderr && !o.Stdout {
			continue
		}
		text, partial := strings.CutSuffix(text+"\n", "\\\n")
		if err := write(runtime.LogLine{
			Time: logTime(n).Add(later), Stderr: stderr, Partial: partial, Data: []byte(text),
			Place: runtime.LogPlace{File: "f", Offset: int64(n + 1)},
		}); err != nil {
			return err
		}
	}
	return nil
}

// readLogs returns the result of a query for both tasks, t1 and t2.
func readLogs(t *testing.T, e logEngine, q *skepv1.LogQuery) (got string, places []*skepv1.LogPlace) {
	t.Helper()
	find, err := logs.NewFinder(q.GetPattern())
	if err != nil {
		t.Fatal(err)
	}
	a := &Agent{cfg: Config{NodeID: "n1", Engine: e, Log: slog.New(slog.DiscardHandler)}}
	r := &lineReader{agent: a, query: q, find: find, merger: logflow.NewMerger(0)}
	for _, id := range []string{"t1", "t2"} {
		r.merger.Add(r.newTaskLog(&api.Task{
			Id: id, Status: &api.TaskStatus{RuntimeStatus: &api.TaskStatus_Container{Container: &api.ContainerStatus{ContainerId: id}}},
		}).source(true))
	}
	live := 0
	if err := r.merger.Run(t.Context(), func(m *skepv1.LogLines) error {
		for _, l := range m.GetLines() {
			mark := ""
			if l.GetBeside() {
				mark = "-"
			}
			got += mark + strings.TrimSpace(string(l.GetData())) + " "
		}
		places = append(places, m.GetPlaces()...)
		if m.GetLive() {
			live++
		}
		return nil
	}); err != nil || live != 1 {
		t.Errorf("%v, said %d times that this is all", err, live)
	}
	return strings.TrimSpace(got), places
}

func TestLongLogLines(t *testing.T) {
	e := logEngine{lines: map[string][]string{"t1": {"a0", `nee\`, "err", `d\`, "le"}}}
	for want, query := range map[string]*skepv1.LogQuery{
		"a0 err needle": {},
		"err needle":    {Tail: new(uint32(2))},
		"needle":        {Pattern: &skepv1.LogPattern{Text: "needle"}},
	} {
		query.Stdout, query.Stderr = true, true
		if got, _ := readLogs(t, e, query); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestLogQueries(t *testing.T) {
	e := logEngine{lines: map[string][]string{"t1": {"a0", "a1", "err2", "a3", "a4", "a5"}, "t2": {"b0", "b1", "b2"}}}
	find := func(text string) *skepv1.LogPattern { return &skepv1.LogPattern{Text: text, Regexp: true} }
	for name, c := range map[string]struct {
		query *skepv1.LogQuery
		want  string
	}{
		"all":                      {&skepv1.LogQuery{}, "a0 b0 a1 b1 err2 b2 a3 a4 a5"},
		"the last of each":         {&skepv1.LogQuery{Tail: new(uint32(1))}, "b2 a5"},
		"nothing that was":         {&skepv1.LogQuery{Tail: new(uint32(0))}, ""},
		"found":                    {&skepv1.LogQuery{Pattern: find("[14]$")}, "a1 b1 a4"},
		"the last that were found": {&skepv1.LogQuery{Pattern: find("[014]$"), Tail: new(uint32(1))}, "b1 a4"},
		"with neighbours":          {&skepv1.LogQuery{Pattern: find("a[04]$"), Before: 1, After: 1}, "a0 -a1 -a3 a4 -a5"},
		"the last with neighbours": {&skepv1.LogQuery{Pattern: find("a[04]$"), Before: 1, After: 1, Tail: new(uint32(1))}, "-a3 a4 -a5"},
		"the last beside others":   {&skepv1.LogQuery{Pattern: find("a[0345]$"), Before: 2, After: 1, Tail: new(uint32(1))}, "-a3 -a4 a5"},
		"a time": {
			&skepv1.LogQuery{Since: timestamppb.New(logTime(1)), Until: timestamppb.New(logTime(3))}, "a1 b1 err2 b2 a3",
		},
		"the last before a time": {&skepv1.LogQuery{Until: timestamppb.New(logTime(3)), Tail: new(uint32(2))}, "b1 err2 b2 a3"},
		"behind some places": {&skepv1.LogQuery{Tail: new(uint32(1)), Places: []*skepv1.LogPlace{
			{TaskId: "t1", File: "f", Offset: 4}, {TaskId: "t2", File: "f", Offset: 3},
		}}, "a4 a5"},
	} {
		c.query.Stdout, c.query.Stderr = true, true
		if got, _ := readLogs(t, e, c.query); got != c.want {
			t.Errorf("%s: got %q, want %q", name, got, c.want)
		}
	}
	if got, _ := readLogs(t, e, &skepv1.LogQuery{Stderr: true, Tail: new(uint32(2))}); got != "err2" {
		t.Errorf("standard error alone: %q", got)
	}
	// A client that follows from the end and is disconnected knows the position to resume from.
	_, places := readLogs(t, e, &skepv1.LogQuery{Stdout: true, Stderr: true, Tail: new(uint32(0))})
	if len(places) != 2 {
		t.Fatalf("places %v", places)
	}
	e.lines["t1"] = append(e.lines["t1"], "a6")
	e.lines["t2"] = append(e.lines["t2"], "b3")
	if got, _ := readLogs(t, e, &skepv1.LogQuery{Stdout: true, Stderr: true, Places: places}); got != "b3 a6" {
		t.Errorf("what came meanwhile: %q", got)
	}
}

func TestLogsOfTaskThatIsNotReadyYet(t *testing.T) {
	inBubble(t, func(r *rig) {
		find, err := logs.NewFinder(nil)
		if err != nil {
			r.Fatal(err)
		}
		query := &skepv1.LogQuery{All: true, Stdout: true, Follow: true}
		reader := &lineReader{agent: r.agent, query: query, find: find, merger: logflow.NewMerger(0)}
		var got []byte
		reader.tell = func(m *skepv1.LogLines) error {
			for _, line := range m.GetLines() {
				got = append(got, line.GetData()...)
			}
			return nil
		}
		reader.merger.Add(reader.tasks)
		ctx, cancel := context.WithTimeout(r.Context(), time.Minute)
		defer cancel()
		ended := make(chan error)
		go func() { ended <- reader.merger.Run(ctx, reader.tell) }()

		unready := hooked("t1", api.TaskState_RUNNING, map[string]string{workload.ReadyLabel: `["exit 1"]`})
		unready.Spec.GetContainer().Command = []string{"print recovering"}
		r.assign(unready)
		if err := <-ended; strings.TrimSpace(string(got)) != "recovering" {
			r.Errorf("got %q, %v", got, err)
		}
		r.want("t1", api.TaskState_STARTING, 1, 1)
	})
}

func TestTailOfBusyLog(t *testing.T) {
	for want, query := range map[string]*skepv1.LogQuery{
		"a1 a2": {Tail: new(uint32(2)), Pattern: &skepv1.LogPattern{Text: "a"}},
		"":      {Tail: new(uint32(0))},
	} {
		query.Stdout, query.Stderr = true, true
		e := logEngine{lines: map[string][]string{"t1": {"a0", "a1", "a2"}}, later: []string{"a3", "a4"}}
		if got, _ := readLogs(t, e, query); got != want {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}
