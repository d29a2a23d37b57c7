package machines

import (
	"path/filepath"
	"testing"

	"github.com/skep-dev/skep/e2e/testimage"
)

// TestDebian13 runs the package with systemd and AppArmor 4, which has a profile for crun. Stacked on that profile, the
// container's own would deny signals between its processes.
func TestDebian13(t *testing.T) {
	m := newDebian(t, func(t *testing.T, dir string) {
		t.Helper()
		packageFiles(t, dir)
		if err := testimage.Write(t.Context(), filepath.Join(dir, "images.tar")); err != nil {
			t.Fatal(err)
		}
	}, "trixie")
	m.start(t)
	t.Log(m.run(t, `mount -o ro /dev/vdb /mnt; dpkg --install /mnt/skep.deb; install /mnt/docker /usr/bin/
		skep up --timeout 10m; skep load /mnt/images.tar
		echo 'services: {web: {image: "`+testimage.V1+`", command: serve, security_opt: [no-new-privileges], ports: ["80:80"]}}' >/web.yaml
		skep deploy --resolve-image never --wait --timeout 10m --name shop /web.yaml`))
	got := m.run(t, `apparmor_parser --version | grep -o 'version 4'; grep -o '^crun' /sys/kernel/security/apparmor/profiles
		systemctl is-active skep; curl -fsS -o /dev/null -w '%{http_code}\n' http://10.0.2.15
		signal='cat /proc/self/attr/current; sleep 99 & kill $! && echo signaled'
		skep exec shop_web -- sh -c "$signal"
		docker run --rm --security-opt no-new-privileges --entrypoint /bin/sh `+testimage.V1+` -c "$signal"`)
	const confined = "\ndocker-default (enforce)\nsignaled"
	if want := "version 4\ncrun\nactive\n200" + confined + confined; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}
