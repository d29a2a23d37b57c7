package machines

import (
	"path/filepath"
	"regexp"
	"strings"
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
	t.Run("stacked", m.stacked)
	t.Run("memory", m.memory)
}

// stacked gives processes the label that containers have on Ubuntu 26.04. They may signal and trace each other, but no
// process of the host. A profile that names only its plain label shows that the kernel tells the two apart.
func (m *debian) stacked(t *testing.T) {
	got := m.run(t, `echo 'profile plain { file, capability, signal peer=plain, ptrace peer=plain, signal (receive) peer=unconfined, }' |
			apparmor_parser --replace
		try='cat /proc/self/attr/current; sleep 9 &
			readlink /proc/$!/exe >/dev/null && echo traced; kill $! && echo signaled; kill -CONT $0 && echo escaped; true'
		for profile in plain docker-default; do aa-exec --profile "$profile//&unconfined" -- sh -c "$try" $$ 2>/dev/null; done`)
	got = regexp.MustCompile(` \(\w+\)`).ReplaceAllString(got, "") // the modes
	if want := "plain//&unconfined\ndocker-default//&unconfined\ntraced\nsignaled"; got != want {
		t.Errorf("got\n%s\nwant\n%s", got, want)
	}
}

// memory lets a task and then the whole node run out of memory, with cgroup v2.
func (m *debian) memory(t *testing.T) {
	// Without min_ttl_ms, the emulated machine thrashes for many minutes before the kernel kills.
	m.run(t, `echo y >/sys/kernel/mm/lru_gen/enabled; echo 1000 >/sys/kernel/mm/lru_gen/min_ttl_ms
		cat >/memory.yaml <<'END'
x-s: &s {image: "`+testimage.V1+`", init: true, entrypoint: [/bin/busybox, sh, -c]}
x-grow: &grow ["until [ -e /grow ]; do sleep 1; done; exec busybox dd if=/dev/zero of=/dev/null bs=1850M"]
services:
  db: {<<: *s, volumes: ["db:/data"], command: ["busybox mkfifo /f; exec 3<>/f; exec busybox dd if=/dev/zero of=/f bs=300M"]}
  small: {<<: *s, command: *grow, deploy: {resources: {limits: {memory: 32M}}}}
  huge: {<<: *s, command: *grow, volumes: ["huge:/data"]}
  workers:
    <<: *s
    command:
      - busybox mkfifo /f; exec 3<>/f; until [ -e /grow ]; do sleep 1; done;
        until [ -e /full ]; do { busybox dd if=/dev/zero of=/f bs=100M; touch /full; } & sleep 2; done; sleep 9999
    deploy: {resources: {limits: {memory: 4G}}}
volumes: {db: {}, huge: {}}
END
		skep deploy --resolve-image never --wait --timeout 10m --name mem /memory.yaml`)
	grow := func(service, want string) {
		t.Helper()
		t.Log(m.run(t, `skep exec mem_`+service+` -- touch /grow
			for try in $(seq 60); do sleep 2; skep status --json | grep -E -m1 '`+want+`' && exit; done
			skep status; dmesg | grep -i 'killed process'; false`))
	}
	grow("small", `mem_small: 1 task was killed.*out of memory \(limit 32 MiB\)`)
	grow("workers", `mem_workers: a process was killed: .* within its limit .* held by mem_workers .*, mem_db`)
	m.run(t, `docker service rm mem_workers; while docker ps --all | grep -q mem_workers; do sleep 1; done`)
	grow("huge", `mem_huge: 1 task was killed.*out of memory on machine .* held by mem_huge`)
	if got := m.run(t, `docker service ps --format '{{.DesiredState}}' mem_db shop_web`); strings.Count(got, "Running") != 2 || strings.Count(got, "\n") != 1 {
		t.Errorf("the tasks of other services are %q", got)
	}
}
