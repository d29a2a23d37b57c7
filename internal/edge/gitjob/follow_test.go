package gitjob

import (
	"context"
	"errors"
	"io"
	"testing"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/skep-dev/skep/api/skepv1"
)

// world is the leader, the server and the deployments of a job.
type world struct {
	record *skepv1.GitRecord
	// head is the branch's commit, or "" while the server is down. result is that of the next deployment.
	head                 string
	result               skepv1.GitStatus_State
	reports, deployments int
}

func (w *world) job() *job {
	return &job{
		log: io.Discard, cleanUp: func() {},
		report: func(_ context.Context, status *skepv1.GitStatus) error {
			w.record = &skepv1.GitRecord{Status: proto.CloneOf(status)}
			w.reports++
			return nil
		},
		fetch: func(_ context.Context, _ *skepv1.GitRecord, skip string) fetched {
			switch w.head {
			case "":
				return fetched{Unreachable: "down at " + time.Now().String()}
			case skip:
				return fetched{}
			}
			return fetched{Commit: &skepv1.GitCommit{Id: w.head}, Content: w.head}
		},
		deploy: func(context.Context, *skepv1.GitSource, fetched) outcome {
			w.deployments++
			return outcome{state: w.result}
		},
	}
}

func TestChecks(t *testing.T) {
	w := &world{record: new(skepv1.GitRecord)}
	j := w.job()
	for _, step := range []struct {
		what, head                   string
		result                       skepv1.GitStatus_State
		checks, reports, deployments int
	}{
		{"a good commit", "a", skepv1.GitStatus_DEPLOYED, 5, 2, 1},
		{"one failed check", "", 0, 1, 0, 0},
		{"the same commit", "a", 0, 5, 0, 0},
		{"an outage", "", 0, 5, 1, 0},
		{"its end", "a", 0, 5, 1, 0},
		{"a bad commit", "b", skepv1.GitStatus_FAILED, 5, 2, 1},
		{"an outage of the registry", "c", skepv1.GitStatus_RETRYING, 3, 6, 3},
		{"its end", "c", skepv1.GitStatus_DEPLOYED, 5, 2, 1},
	} {
		w.head, w.result, w.reports, w.deployments = step.head, step.result, 0, 0
		for range step.checks {
			j.attempted = time.Now().Add(-time.Hour)
			if err := j.check(t.Context(), &skepv1.GitOrder{Record: w.record}); err != nil {
				t.Fatal(err)
			}
		}
		if w.reports != step.reports || w.deployments != step.deployments {
			t.Errorf("%s: %d reports and %d deployments, want %d and %d", step.what, w.reports, w.deployments, step.reports, step.deployments)
		}
	}
}

func TestJudge(t *testing.T) {
	for printed, want := range map[string]outcome{
		``:                                    {skepv1.GitStatus_RETRYING, "no image\nadvice", "step 1"},
		`{"error": "rolled back"}`:            {skepv1.GitStatus_FAILED, "rolled back", "step 1"},
		`{"error": "EOF", "transient": true}`: {skepv1.GitStatus_RETRYING, "EOF", "step 1"},
	} {
		if got := judge(errors.New("exit status 1"), []byte(printed), &tail{[]byte("step 1\nskep: no image\nadvice\n")}); got != want {
			t.Errorf("%s: got %+v, want %+v", printed, got, want)
		}
	}
}

// TestJudgeKeepsWarningsAboutData: those have no prefix, and were dropped with the output of builds.
func TestJudgeKeepsWarningsAboutData(t *testing.T) {
	printed := `{"warnings": ["note: a", "service db no longer mounts volume data"]}`
	got := judge(nil, []byte(printed), &tail{[]byte("step 1\nnote: a\nservice db no longer mounts volume data\n")})
	if want := "warning: service db no longer mounts volume data\nnote: a\n"; got.output != want {
		t.Errorf("got %q, want %q", got.output, want)
	}
}
