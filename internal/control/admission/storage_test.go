package admission_test

import (
	"crypto/rand"
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/backup/backups"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/model/volumespec"
	"github.com/skep-dev/skep/internal/core/stackname"
	"github.com/skep-dev/skep/internal/core/store"
	"github.com/skep-dev/skep/internal/sim/fixture"
)

func TestBackupLabels(t *testing.T) {
	anna, o, state := fixture.Teams(t)
	s := socketSwarm{t, o, state}
	backedUp := func(spec *api.ServiceSpec) {
		spec.Annotations.Labels = map[string]string{volumespec.StayLabel: "true", volumespec.BackupLabel: "0 3 * * *"}
		spec.GetTask().GetContainer().Mounts = []*api.Mount{{Type: api.Mount_VOLUME, Source: "shop_data", Target: "/data"}}
	}
	update := func(want string, edits ...func(*api.ServiceSpec)) {
		t.Helper()
		s.want(s.update(anna, api.UpdateServiceRequest_NONE, append([]func(*api.ServiceSpec){backedUp}, edits...)...), want)
	}
	addTarget := func(name, secret string) {
		s.store(func(tx *store.Tx) error {
			return backups.PutTarget(tx, rand.Reader, &skepv1.BackupTarget{Name: name, Secret: secret, RecoveryKey: "AGE-SECRET-KEY-1HIDDEN"})
		})
	}
	update("the swarm has no backup target")
	addTarget("nas", "")
	update("needs the label skep.stay=true", fixture.WithLabel(volumespec.StayLabel, "false"))
	update("needs a named, writable volume", fixture.WithContainer(func(c *api.ContainerSpec) { c.GetMounts()[0].Readonly = true }))
	update("belong together", fixture.WithLabel(backups.ModeLabel, "dump"))
	update(`backup target "tape" not found`, fixture.WithLabel(backups.TargetLabel, "tape"))
	for _, label := range []string{volumespec.BackupBeforeLabel, volumespec.BackupAfterLabel, volumespec.BackupDumpLabel} {
		update("privileged", fixture.WithLabel(label, `[{"command":["true"],"privileged":true}]`))
	}
	addTarget("offsite", "blog_key")
	update("name one of nas, offsite")
	update("", fixture.WithLabel(backups.TargetLabel, "NAS"))

	before := []func(*api.ServiceSpec){
		fixture.WithLabel(backups.TargetLabel, "nas"), fixture.WithLabel(volumespec.BeforeDeployLabel, "true"),
		fixture.WithLabel(stackname.Label, "shop"),
	}
	update("needs backups of the service", append(before, fixture.WithLabel(volumespec.BackupLabel, volumespec.BackupOff))...)
	update("only to the services of a stack", before[:2]...)
	update("", before...)

	_, err := o.RemoveSecret(t.Context(), &api.RemoveSecretRequest{SecretId: "x2"})
	s.want(err, "in use by the backup target offsite")
	list, err := o.ListResources(t.Context(), new(api.ListResourcesRequest))
	if text := list.String(); err != nil || !strings.Contains(text, model.BackupTargetKind) || strings.Contains(text, "HIDDEN") {
		t.Errorf("the resources must not show the recovery key: %v, %v", list, err)
	}
}
