package agent

import (
	"testing"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/skep-dev/skep/api"
)

func TestFailureCarriesItsCause(t *testing.T) {
	for script, want := range map[string]string{
		"print starting; error cannot log in with hunter2; exit 78": "task: non-zero exit (78); " +
			"last log lines: starting | cannot log in with [secret]",
		"unhealthy; code 0": "task: stopped with exit code 0: dockerexec: unhealthy container: never healthy in 2s; " +
			"if it needs longer to start, set `start_period: 5m` in its healthcheck: last health check: scripted failure",
		"unhealthy after 4s; code 0": "task: stopped with exit code 0: dockerexec: unhealthy container: last health check: scripted failure",
		// The runtime marks every container that has ended as unhealthy.
		"exit 3 after 3s": "task: non-zero exit (3)",
		"exit 0 after 3s": "",
	} {
		inBubble(t, func(r *rig) {
			one := task("t1", api.TaskState_RUNNING)
			spec := one.GetSpec().GetContainer()
			spec.Args = []string{script}
			spec.Healthcheck = &api.HealthConfig{Test: []string{"CMD", "check"}, Interval: durationpb.New(time.Second), Retries: 2}
			spec.Secrets = []*api.SecretReference{{
				SecretId: "secret", SecretName: "key",
				Target: &api.SecretReference_File{File: &api.FileTarget{Name: "key", Uid: "0", Gid: "0", Mode: 0o400}},
			}}
			r.assign(one, &api.Secret{Id: "secret", Spec: &api.SecretSpec{Data: []byte("hunter2\n")}})
			time.Sleep(10 * time.Second)
			r.settle()
			state := api.TaskState_FAILED
			if want == "" {
				state = api.TaskState_COMPLETE
			}
			r.want("t1", state, 0, 1)
			if got := r.m.err("t1"); got != want {
				t.Errorf("%s: %q, want %q", script, got, want)
			}
		})
	}
}
