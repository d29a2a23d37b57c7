package storage

import (
	"testing"

	"github.com/skep-dev/skep/api"
)

func TestFormerWriter(t *testing.T) {
	scenario(t, "status says that it reads another copy", func(u *user) {
		u.deploy(serviceSpec("web", 2, nil, "logs"))
		home := u.slot("web").GetCurrent().GetHostname()
		u.must(u.update("mount", u.service("web"), func(s *api.ServiceSpec) { s.GetTask().GetContainer().GetMounts()[0].Readonly = true }))
		u.settle()
		u.change(home, cut)
		u.change(home, reconnect)
		u.wantStatus("but its data of volume logs is on node " + home + ". To go back, run `skep volume assign web.1 " + home + "`")
		u.must(u.assignOn(u.slot("web"), u.host(home)))
		u.settle()
		u.wantOn("web", "n2", "n3")
		u.must(u.dismiss(u.slot("web")))
		u.settle()
		u.wantStatus()
	})
}
