package agent

import (
	"context"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/worker/runtime"
)

func TestPreparedTaskSurvivesReboot(t *testing.T) {
	secret := &api.Secret{Id: "secret", Spec: &api.SecretSpec{Data: []byte("value")}}
	withSecret := func(desired api.TaskState) *api.Task {
		one := task("t1", desired)
		one.GetSpec().GetContainer().Secrets = []*api.SecretReference{{
			SecretId: "secret", SecretName: "key",
			Target: &api.SecretReference_File{File: &api.FileTarget{Name: "key", Uid: "0", Gid: "0", Mode: 0o400}},
		}}
		return one
	}
	inBubble(t, func(r *rig) {
		r.assign(withSecret(api.TaskState_READY), secret)
		r.want("t1", api.TaskState_READY, 0, 1)
		r.halt()
		r.engine.Reboot()
		r.start()
		r.assign(withSecret(api.TaskState_RUNNING), secret)
		r.want("t1", api.TaskState_RUNNING, 1, 1)
		r.halt()
		r.start()
		r.want("t1", api.TaskState_RUNNING, 1, 1)
	})
}

// forgetfulEngine loses the files of every container.
type forgetfulEngine struct{ Engine }

func (forgetfulEngine) Start(context.Context, string) error { return runtime.ErrRecreate }

func TestContainerIsRecreatedOnlyOnce(t *testing.T) {
	inBubble(t, func(r *rig) {
		r.halt()
		r.runs = forgetfulEngine{r.engine}
		r.start()
		r.assign(task("t1", api.TaskState_RUNNING))
		r.want("t1", api.TaskState_FAILED, 0, 1)
		if err := r.m.err("t1"); !strings.Contains(err, runtime.ErrRecreate.Error()) {
			r.Errorf("the error is %q", err)
		}
	})
}
