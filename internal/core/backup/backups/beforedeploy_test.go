package backups_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/backup/backups"
)

func TestBeforeDeploy(t *testing.T) {
	const plain, label = "a_db data:/data", " skep.backup.before-deploy=true"
	const db = plain + " skep.backup=@daily" + label
	deployed := func(line, image string) backups.Deployed {
		service, _ := parseService(line)
		spec := service.GetSpec()
		if strings.HasPrefix(line, "a_migrate") {
			spec.Mode = &api.ServiceSpec_ReplicatedJob{ReplicatedJob: new(api.ReplicatedJob)}
		}
		if image != "" {
			spec.GetTask().GetContainer().Image = image
		}
		return backups.Deployed{Spec: spec, Unchanged: image == ""}
	}
	type list = []backups.Deployed
	migration := deployed("a_migrate", "new")
	for name, c := range map[string]struct {
		all      bool
		existing string
		deployed list
		want     string
	}{
		"a migration":            {false, db, list{deployed(db, ""), migration}, "volumes/a_db.1"},
		"only the migration":     {false, db, list{migration}, "volumes/a_db.1"},
		"a new image":            {false, db, list{deployed(db, "new")}, "volumes/a_db.1"},
		"an unchanged migration": {false, db, list{deployed(db, ""), deployed("a_migrate", ""), deployed("a_web", "new")}, ""},
		"a scheduled job":        {false, db, list{deployed("a_migrate skep.schedule=@daily", "new")}, ""},
		"the first deployment":   {false, "a_web", list{deployed(db, "new"), migration}, ""},
		"the label is removed":   {false, db, list{deployed(plain, ""), migration}, ""},
		"the label is added":     {true, plain, list{deployed(plain+label, ""), migration}, "all/a_db.1"},
		"with --all":             {true, plain + label, list{migration}, "all/a_db.1"},
		"no backups yet":         {false, plain, list{deployed(db, ""), migration}, "error"},
	} {
		change, slots, err := backups.BeforeDeploy(swarmWith(t, c.all, []string{c.existing}), "a", c.deployed)
		got := ""
		for _, slot := range slots {
			got += slot.Series().Path()
		}
		if err != nil {
			got += "error"
		}
		if got != c.want || len(change.GetBackups()) != len(slots) {
			t.Errorf("%s: got %q, want %q: %v, %v", name, got, c.want, change, err)
		}
	}
}
