package grants_test

import (
	"strings"
	"testing"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/access/grants"
)

func TestExclusions(t *testing.T) {
	for want, arguments := range map[string][]string{
		"": {"mount /srv/media/", "mount /srv/My Films:rw", "mount /etcetera", "mount /usr/lib:ro", "mount /root/shop", "network Proxy", "default-capabilities"},
		"can give control of the node": {
			"mount /:ro", "mount /etc/ssl:ro", "mount /var:ro", "mount /var/lib", "mount /var/lib/skep/volumes", "mount /var/lib/docker",
			"mount /run", "mount /proc:ro", "mount /sys:ro", "mount /dev/sda", "mount /root", "mount /srv/docker.sock:ro",
		},
		"runs programs":       {"mount /usr", "mount /usr/local/bin/skep", "mount /var/spool"},
		"exact absolute path": {"mount", "mount srv", "mount /srv/../etc", "mount //etc", "mount /srv/*", "mount /srv/{{.Node.ID}}", "mount /srv:z", "mount /srv/\x1b[2K"},
		"exact name":          {"volume", "volume {{.Task.ID}}", "volume data:ro", "volume /srv", "network --help"},
		"predefined":          {"network Host", "network ingress"},
		"takes no name":       {"default-capabilities SYS_ADMIN"},
		"choose from":         {"privileged"},
	} {
		for _, text := range arguments {
			kind, argument, _ := strings.Cut(text, " ")
			if _, err := grants.Read(grants.New("shop", kind, argument)); (err == nil) != (want == "") || err != nil && !strings.Contains(err.Error(), want) {
				t.Errorf("%q: got %v, want %q", text, err, want)
			}
		}
	}
}

func TestMissingGrantsAreMergedAndQuoted(t *testing.T) {
	step := func(kind, argument string) *skepv1.PlannedStep {
		return &skepv1.PlannedStep{MissingGrants: grants.List{grants.New("shop", kind, argument)}}
	}
	got := grants.Missing([]*skepv1.PlannedStep{
		step("mount", "/a:ro"), step("mount", "/a"), step("mount", "/a:ro"), step("mount", "/Anna's $HOME:ro"), step("default-capabilities", ""),
	}).Commands()
	const want = "`skep allow mount /a --stack shop` and `skep allow mount '/Anna'\\''s $HOME:ro' --stack shop` and " +
		"`skep allow default-capabilities --stack shop`"
	if got != want {
		t.Errorf("got %s", got)
	}
}

func FuzzRead(f *testing.F) {
	f.Add("mount", "/srv/media/:ro")
	f.Add("network", "Proxy")
	f.Fuzz(func(t *testing.T, kind, argument string) {
		g, err := grants.Read(grants.New("shop", kind, argument))
		if err != nil {
			return
		}
		if again, err := grants.Read(grants.New("shop", kind, grants.Argument(g))); err != nil || grants.Command(again) != grants.Command(g) {
			t.Errorf("%v is read back as %v, %v", g, again, err)
		}
	})
}
