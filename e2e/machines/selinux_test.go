package machines

import (
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/skep-dev/skep/e2e/harness"
	"github.com/skep-dev/skep/e2e/testimage"
)

// selinuxShell defines what the scripts of TestSELinux share. Categories are random, so label replaces them.
const selinuxShell = `image=` + testimage.V1 + `
run() { script=$1; shift; docker run --rm --network none "$@" --entrypoint /bin/sh $image -c "$script" 2>/dev/null || echo denied; }
label() { tr -d '\0' | sed -E 's/system_u:(system|object)_r://g; s/:c[0-9]+,c[0-9]+/:own/g'; echo; }
task() { docker ps -q --filter name=$1 | head -n 1; }
`

// TestSELinux checks that containers are confined by Debian's policy in enforcing mode.
//
//nolint:dupword // the expected outputs repeat labels
func TestSELinux(t *testing.T) {
	m := newDebian(t, selinuxFiles, "selinux")
	m.start(t)
	m.run(t, `mount -o ro /dev/vdb /mnt; cp -r /mnt/usr /; mkdir -p /etc/skep; cp /mnt/*.service /etc/systemd/system/
		echo 'selinux-enabled: true' >/etc/skep/skep.yaml
		restorecon -R /usr/bin/skep /usr/bin/docker /usr/lib/skep /etc/skep /etc/systemd/system
		systemctl daemon-reload; setenforce 1; systemctl start skep
		docker swarm init >/dev/null; docker load -i /mnt/images.tar`)
	for _, c := range []struct{ name, script, want string }{
		{
			"labels", `getenforce; docker info -f '{{.SecurityOptions}}' | grep -o name=selinux
			docker run -d --name first --ipc shareable --init $image >/dev/null
			docker exec first sh -c 'for f in 1 self; do cat /proc/$f/attr/current; echo; done; echo >/dev/shm/f; echo >/f; cat /etc/hosts >&2' \
				2>/dev/null | label
			docker inspect -f '{{.ProcessLabel}} {{.MountLabel}}' first | label
			own='cat /proc/self/attr/current'; first=$(docker inspect -f '{{.ProcessLabel}}' first)
			[ "$(run "$own" | tr -d '\0')" != "$first" ] && echo distinct
			[ "$(run "cat /dev/shm/f >/dev/null && $own" --ipc container:first | tr -d '\0')" = "$first" ] && echo joined`,
			"Enforcing name=selinux container_t:s0:own container_t:s0:own container_t:s0:own container_file_t:s0:own distinct joined",
		},
		{
			"options", `own='cat /proc/self/attr/current'
			run "$own" --security-opt label=level:s0:c7 | label; run "$own" --security-opt label=disable | label; run "$own" --privileged | label
			docker create --security-opt label=type:missing_t $image 2>&1 | grep -o 'does not define'`,
			"container_t:s0:c7 spc_t:s0 spc_t:s0 does not define",
		},
		{
			"mounts", `for d in plain shared private; do mkdir /srv/$d; echo $d >/srv/$d/f; done
			run 'cat /d/f' -v /srv/plain:/d
			run 'cat /d/f' -v /srv/shared:/d:z; run 'cat /d/f' -v /srv/shared:/d
			run 'cat /d/f' -v /srv/private:/d:Z; run 'cat /d/f' -v /srv/private:/d
			run 'echo volume >/d/f' -v data:/d; run 'echo again >>/d/f; cat /d/f' -v data:/d
			run 'test -r /i/etc/passwd && echo image' --mount type=image,src=$image,dst=/i
			docker run --rm -v /usr:/d:z $image 2>&1 | grep -o 'not allowed'`,
			"denied shared shared private denied volume again image not allowed",
		},
		{
			"service", `echo hush | docker secret create key - >/dev/null; docker network create -d overlay net >/dev/null
			mkdir /srv/task; echo bind >/srv/task/f
			docker service create -q --name web --no-resolve-image --network net -p 8080:80 --secret key --update-monitor 1s \
				--mount type=bind,src=/srv/task,dst=/d --label skep.relabel=/d:Z --label skep.security-opt=label=level:s0:c9 $image serve >/dev/null
			docker exec $(task web) sh -c 'cat /run/secrets/key /d/f; testapp get http://web/ >/dev/null && cat /proc/1/attr/current' | label
			curl -fsS -o /dev/null http://127.0.0.1:8080/ && echo published
			docker service scale -d web=2 >/dev/null
			for i in $(seq 60); do docker service ps --no-trunc web | grep -m1 -o 'use z to share it' && break; sleep 1; done
			docker service rm web >/dev/null`,
			"hush bind container_t:s0:c9 published use z to share it",
		},
		{
			"userns", `mkdir /srv/tools; cp /usr/bin/docker /srv/tools
			docker service create -q --name mapped --no-resolve-image --secret key --mount src=data,dst=/d --update-monitor 1s \
				--label skep.api=discovery --label "skep.api.stacks=*" --mount type=bind,src=/srv/tools,dst=/tools --label skep.relabel=/tools:z \
				--label skep.userns=auto -p 8081:80 $image serve >/dev/null
			docker exec $(task mapped) sh -c 'echo >/f; cat /proc/self/uid_map /run/secrets/key /d/f /proc/1/attr/current' | label
			curl -fsS -o /dev/null http://127.0.0.1:8081/ && echo published`,
			"0 1879048192 65536 hush volume again container_t:s0:own published",
		},
		{
			"restart", `before=$(docker inspect -f '{{.ProcessLabel}}' first); systemctl restart skep
			[ "$(docker exec first cat /proc/self/attr/current | tr -d '\0')" = "$before" ] && echo kept; getenforce
			docker run --rm --network none -v /srv/tools:/tools -v /run/skep/skep.sock:/var/run/docker.sock --entrypoint /tools/docker \
				$image ps 2>&1 | grep -o 'connect: permission denied'
			setsebool skep_container_connect on
			for i in $(seq 30); do docker exec $(task mapped) /tools/docker service ls --format '{{.Name}}' 2>/dev/null && break; sleep 1; done`,
			"kept Enforcing connect: permission denied mapped",
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			if got := strings.Join(strings.Fields(m.run(t, selinuxShell+"set +e\n"+c.script+"\ntrue")), " "); got != c.want {
				t.Errorf("got  %s\nwant %s\n%s", got, c.want, m.run(t, "journalctl -b -o cat | grep 'avc: .*permissive=0' | tail -n 20"))
			}
		})
	}
}

// selinuxFiles lays out the programs as the packages do, and the test image.
func selinuxFiles(t *testing.T, dir string) {
	t.Helper()
	docker, err := exec.LookPath("docker")
	if err != nil {
		t.Fatal(err)
	}
	bin := filepath.Dir(harness.SkepBinary(t))
	harness.Run(t, "install", "-D", "-t", filepath.Join(dir, "usr/bin"), filepath.Join(bin, "skep"), docker)
	for _, name := range []string{"skep-containerd", "skep-init", "skep-keeper", "containerd-shim-skep-v1"} {
		harness.Run(t, "install", "-D", "-t", filepath.Join(dir, "usr/lib/skep"), filepath.Join(bin, name))
	}
	const units = "../../internal/platform/systemd/unitfiles/"
	harness.Run(t, "cp", units+"skep.service", units+"skep-containers.service", dir)
	if err := testimage.Write(t.Context(), filepath.Join(dir, "images.tar")); err != nil {
		t.Fatal(err)
	}
}
