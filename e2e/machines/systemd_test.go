package machines

import (
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// diary is a script for a container that logs its start and its stop signal, and then delays its exit. Each entry
// records whether it still has its network.
const diary = `name=$1
note() { busybox ping -c 3 -W 5 10.0.2.2 >/dev/null 2>&1 && net=online || net=offline; echo "$name $1 $net" >>/diary/log; }
trap 'note stopping; sleep 12; note stopped; exit 0' USR2
trap 'note terminated; exit 1' TERM
note started
while :; do sleep 1; done
`

// TestMachine checks that a node on Debian with systemd and cgroup v2 enforces limits, survives failures of its
// daemon, and recovers from a reboot and a power loss.
func TestMachine(t *testing.T) {
	harness.SkepBinary(t)
	m := newDebian(t, machineFiles)
	m.start(t)
	m.run(t, `mkdir -p /mnt /diary; mount -o ro /dev/vdb /mnt
		dpkg --install /mnt/skep.deb; install /mnt/docker /usr/bin/
		printf '%s' '`+strings.ReplaceAll(diary, "'", `'\''`)+`' >/diary/run
		skep up --timeout 10m; docker load -i /mnt/images.tar`)
	t.Run("limits", m.limits)
	t.Run("storage", m.storage)
	t.Run("daemon", m.daemon)
	t.Run("reboot", m.reboot)
	t.Run("powercut", m.powerCut)
	t.Run("down", m.down)
}

// packageFiles lays out the package and the docker client.
func packageFiles(t *testing.T, dir string) {
	t.Helper()
	debs, err := filepath.Glob("../../dist/skep_*_amd64.deb")
	if err != nil || len(debs) != 1 {
		t.Skipf("needs exactly one package, found %d: make packages ARCH=amd64 FORMATS=deb", len(debs))
	}
	docker, err := exec.LookPath("docker")
	if err != nil {
		t.Fatal(err)
	}
	harness.Run(t, "cp", debs[0], filepath.Join(dir, "skep.deb"))
	harness.Run(t, "cp", docker, filepath.Join(dir, "docker"))
}

// machineFiles lays out what the machine installs.
func machineFiles(t *testing.T, dir string) {
	t.Helper()
	packageFiles(t, dir)
	harness.Run(t, "go", "test", "-c", "-o", filepath.Join(dir, "quota.test"), "../../internal/worker/runtime/containerd/quota")
	if err := testimage.Write(t.Context(), filepath.Join(dir, "images.tar")); err != nil {
		t.Fatal(err)
	}
}

func (m *debian) limits(t *testing.T) {
	m.run(t, `docker service create --detach=false --name limited --limit-memory 32m --limit-cpu 0.25 --limit-pids 20 \
		--entrypoint /bin/sh skep.test/app:1 -c 'sleep 1000000'`)
	got := m.run(t, `cd /sys/fs/cgroup/system.slice/skep-containers.service/$(docker ps -q --no-trunc --filter name=limited)
		cat memory.max cpu.max pids.max; docker exec $(docker ps -q --filter name=limited) cat /proc/1/attr/current`)
	if want := "33554432\n25000 100000\n20\ndocker-default (enforce)"; got != want {
		t.Errorf("limits and profile are\n%s\nnot\n%s", got, want)
	}
	// The profile is reloaded after a system update has unloaded it.
	got = m.run(t, `docker info --format '{{.SecurityOptions}}'
		printf docker-default >/sys/kernel/security/apparmor/.remove
		profile='cat /proc/self/attr/current; { echo 1 >/proc/sys/kernel/core_uses_pid; } 2>/dev/null && echo open || echo shut'
		for options in '' '--privileged' '--security-opt apparmor=unconfined' '--security-opt systempaths=unconfined'; do
			docker run --rm $options --entrypoint /bin/sh skep.test/app:1 -c "$profile"
		done
		docker run --detach --name confined --entrypoint /bin/sh skep.test/app:1 -c 'sleep 1000000' >/dev/null
		docker exec --privileged confined cat /proc/self/attr/current; docker inspect --format '{{.AppArmorProfile}}' confined
		docker rm -f confined >/dev/null`)
	if want := `[name=apparmor name=seccomp,profile=builtin name=cgroupns]
docker-default (enforce)
shut
unconfined
open
unconfined
shut
docker-default (enforce)
shut
docker-default (enforce)
docker-default`; got != want {
		t.Errorf("containers are confined by\n%s\nnot\n%s", got, want)
	}
	got = m.run(t, `docker service create --detach --name hungry --limit-memory 16m --restart-condition none \
			--entrypoint /bin/sh skep.test/app:1 -c 'x=xxxxxxxxxxxxxxxx; while :; do x=$x$x; done' >/dev/null
		until docker service ps hungry --format '{{.CurrentState}} {{.Error}}' | grep Failed; do sleep 1; done
		docker inspect --format '{{.State.OOMKilled}}' $(docker ps -aq --filter name=hungry)
		systemctl is-active skep-containers; docker service rm hungry >/dev/null`)
	if !regexp.MustCompile(`(?s)non-zero exit \(137\).*\ntrue\nactive$`).MatchString(got) {
		t.Errorf("a container that ran out of memory is shown as\n%s", got)
	}
}

// storage checks the size limits of tasks and standalone containers, also after a restart of the daemon.
func (m *debian) storage(t *testing.T) {
	got := m.run(t, `TMPDIR=/var/lib /mnt/quota.test -test.v -test.run '^TestLimit$' | grep -c -- '--- PASS: TestLimit'
		docker run --detach --name full --storage-opt size=20m --entrypoint /bin/sh skep.test/app:1 -c 'sleep 1000000' >/dev/null
		docker service create --detach=false --quiet --name fuller --label skep.storage-opt=size=20m \
			--entrypoint /bin/sh skep.test/app:1 -c 'sleep 1000000' >/dev/null
		systemctl restart skep
		for id in full $(docker ps -q --filter name=fuller); do
			docker exec $id busybox dd if=/dev/zero of=/file bs=1M count=15 2>/dev/null && echo 15 fit
			docker exec $id busybox dd if=/dev/zero of=/more bs=1M count=15 2>&1 | grep -o 'quota exceeded\|No space left on device'
			docker exec $id busybox df -m / | { read -r; read -r _ size _; echo "$size MB"; }
			docker inspect --format '{{.HostConfig.StorageOpt}}' $id
		done
		docker rm -f full >/dev/null; docker service rm fuller >/dev/null`)
	if want := "1\n15 fit\nquota exceeded\n20 MB\nmap[size:20m]\n15 fit\nquota exceeded\n20 MB\nmap[size:20971520]"; got != want {
		t.Errorf("limited file systems:\n%s", got)
	}
}

func (m *debian) daemon(t *testing.T) {
	m.run(t, `for policy in always unless-stopped no; do
			docker run -d --name $policy --restart $policy -v /diary:/diary --stop-signal USR2 --stop-timeout 90 \
				--entrypoint /bin/sh skep.test/app:1 /diary/run $policy
		done
		docker run -d --name stopped --restart unless-stopped --entrypoint /bin/sh skep.test/app:1 -c 'sleep 1000000'; docker stop -t 0 stopped
		docker service create --detach=false --name task --stop-signal USR2 --stop-grace-period 90s --mount type=bind,src=/diary,dst=/diary \
			--entrypoint /bin/sh skep.test/app:1 /diary/run task`)
	processes := `docker ps -q | xargs docker inspect --format '{{.Name}} {{.State.Pid}}' | sort`
	before := m.run(t, processes)
	if n := len(strings.Split(before, "\n")); n != 5 {
		t.Fatalf("%d containers run:\n%s", n, before)
	}
	m.run(t, `systemctl restart skep; systemctl reload skep; systemctl stop skep; systemctl start skep
		for i in 1 2 3 4 5 6 7; do
			until pid=$(systemctl show --property MainPID --value skep) && [ $pid != 0 ]; do sleep 0.2; done
			kill -KILL $pid; sleep 1
		done
		until systemctl is-active skep; do sleep 1; done`)
	if after := m.run(t, processes); after != before {
		t.Errorf("containers before the daemon restarted:\n%s\nand after:\n%s", before, after)
	}
	// Each line has only the journal's timestamp, and the daemon's lines have their priority.
	log := m.run(t, `journalctl -u skep --output cat; echo; journalctl -u skep --priority warning --output cat`)
	if !strings.Contains(log, `level=INFO msg="daemon is ready"`) || strings.Contains(log, "time=") ||
		strings.Contains(log, "left-over process") {
		t.Errorf("the journal has\n%s", log)
	}
	if _, warnings, _ := strings.Cut(log, "\n\n"); strings.Contains(warnings, "level=INFO") {
		t.Errorf("the journal's warnings are\n%s", warnings)
	}
}

func (m *debian) reboot(t *testing.T) {
	m.run(t, `rm /diary/log; systemctl reboot`)
	m.booted(t)
	// Units ordered after the daemon find the containers with a restart policy running.
	if got, want := m.run(t, `systemctl start skep; docker ps --format '{{.Names}}' --filter name=always --filter `+
		`name=stopped | sort`), "always\nunless-stopped"; got != want {
		t.Errorf("after the boot:\n%s", got)
	}
	m.back(t)
	// A container logs its start only after it has checked its network.
	got := m.run(t, `for i in $(seq 30); do [ "$(grep -c started /diary/log)" -lt 3 ] || break; sleep 1; done; sort /diary/log`)
	want := `always started online
always stopped online
always stopping online
no stopped online
no stopping online
task started online
task stopped online
task stopping online
unless-stopped started online
unless-stopped stopped online
unless-stopped stopping online`
	if got != want {
		t.Errorf("the containers logged\n%s", got)
	}
}

// back waits until all workloads are running again after a boot.
func (m *debian) back(t *testing.T) {
	t.Helper()
	m.run(t, `until [ "$(docker service ls --format '{{.Name}} {{.Replicas}}' | sort | xargs)" = "limited 1/1 task 1/1" ]; do sleep 1; done
		until docker inspect --format '{{.State.Running}}' always unless-stopped | xargs | grep '^true true$'; do sleep 1; done
		docker inspect --format '{{.State.Running}}' no stopped | xargs | grep '^false false$'`)
}

// powerCut simulates a power loss right after a pull. Afterwards the clock is wrong by more than the lifetime of certificates.
func (m *debian) powerCut(t *testing.T) {
	registry, image := servePulledImage(t)
	m.run(t, `echo 'insecure-registry: ["`+registry+`"]' >>/etc/skep/skep.yaml; systemctl restart skep; sync`)
	date := m.run(t, `docker pull -q `+image+` >/dev/null; date +%s`)
	m.cut()
	m.start(t, "-rtc", "base=2040-01-01T00:00:00")
	m.run(t, `systemctl start skep; docker ps; date --set @`+date)
	m.back(t)
	if got := m.run(t, `ls -d /var/lib/skep/*damaged* /var/lib/skep/*/*damaged* 2>/dev/null || true; systemctl --failed --quiet`); got != "" {
		t.Errorf("the power loss caused damage:\n%s", got)
	}
	if got := m.run(t, `docker run --rm --pull never --entrypoint /bin/sh `+image+` -c 'cat /pulled'`); got != pulledText {
		t.Errorf("the file of the pulled image has %q", got)
	}
}

func (m *debian) down(t *testing.T) {
	m.run(t, `skep down`)
	got := m.run(t, `ls /sys/fs/cgroup/system.slice | grep skep || true; ls /run/skep; systemctl is-enabled skep || true; `+
		`grep -c /skep /proc/self/mountinfo || true; pgrep -l 'skep|containerd' || true`)
	if got != "disabled\n0" {
		t.Errorf("skep down leaves\n%s", got)
	}
}
