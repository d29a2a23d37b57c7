package containeropt

import (
	"errors"
	"maps"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/google/go-cmp/cmp"

	"github.com/skep-dev/skep/internal/core/model"
)

func TestReadOptions(t *testing.T) {
	for _, c := range []struct {
		flag, value string
		want        Options
	}{
		{"privileged", "true", Options{Privileged: true}},
		{"privileged", "false", Options{}},
		{"device", "/dev/ttyUSB0", Options{Devices: []Device{{"/dev/ttyUSB0", "/dev/ttyUSB0", "rwm"}}}},
		{"device", "/dev/fuse:rw, /dev/sda:/dev/xvda:r, nvidia.com/gpu=0", Options{
			Devices: []Device{{"/dev/fuse", "/dev/fuse", "rw"}, {"/dev/sda", "/dev/xvda", "r"}}, CDI: []string{"nvidia.com/gpu=0"},
		}},
		{"device-cgroup-rule", "c 188:* rmw,b 8:0 r", Options{DeviceRules: []string{"c 188:* rmw", "b 8:0 r"}}},
		{"gpus", "all", Options{GPUs: &GPUs{Count: -1}}},
		{"gpus", "2", Options{GPUs: &GPUs{Count: 2}}},
		{"gpus", "device=0,1", Options{GPUs: &GPUs{IDs: []string{"0", "1"}}}},
		{"gpus", `"device=0,1",driver=amd,"capabilities=gpu,utility"`, Options{GPUs: &GPUs{IDs: []string{"0", "1"}, Vendor: "amd"}}},
		{"pid", "host", Options{PID: "host"}},
		{"ipc", "none", Options{IPC: "none"}},
		{"uts", "host", Options{UTS: "host"}},
		{"cgroupns", "private", Options{CgroupNS: "private"}},
		{"cgroup-parent", "batch.slice", Options{CgroupParent: "batch.slice"}},
		{"shm-size", "128m", Options{ShmSize: 128 << 20}},
		{"shm-size", "1GB", Options{ShmSize: 1 << 30}},
		{"storage-opt", "size=10g", Options{StorageSize: 10 << 30}},
		{"storage-opt", "Size = 1048576", Options{StorageSize: 1 << 20}},
		{"domainname", "example.org", Options{Domainname: "example.org"}},
		{"mac-address", "02-11-22-33-44-AA", Options{MAC: "02:11:22:33:44:aa"}},
		{"group-add", "video,44", Options{Groups: []string{"video", "44"}}},
		{"security-opt", "no-new-privileges:true,apparmor=web", Options{SecurityOpt: []string{"no-new-privileges:true", "apparmor=web"}}},
		{"security-opt", `["seccomp={\"a\":1,\"b\":2}"]`, Options{SecurityOpt: []string{`seccomp={"a":1,"b":2}`}}},
		{"annotation", "a=b,c=d=e", Options{Annotations: map[string]string{"a": "b", "c": "d=e"}}},
		{"cpuset-cpus", "0-2,4", Options{CPUs: "0-2,4"}},
		{"cpuset-mems", "0", Options{Mems: "0"}},
		{"cpu-shares", "512", Options{CPUShares: 512}},
		{"cpu-period", "50000", Options{CPUPeriod: 50000}},
		{"cpu-quota", "25000", Options{CPUQuota: 25000}},
		{"cpu-rt-period", "1000000", Options{RTPeriod: 1000000}},
		{"cpu-rt-runtime", "9500", Options{RTRuntime: 9500}},
		{"oom-kill-disable", "true", Options{OOMKillDisable: true}},
		{"oom-score-adj", "-500", Options{OOMScoreAdj: new(int64(-500))}},
		{"oom-score-adj", "0", Options{OOMScoreAdj: new(int64(0))}},
		{"umask", "027", Options{Umask: new(uint32(0o27))}},
		{"umask", "0", Options{Umask: new(uint32(0))}},
		{"blkio-weight", "300", Options{BlkioWeight: 300}},
		{"blkio-weight-device", "/dev/sda:200", Options{BlkioWeightDevice: []DeviceRate{{"/dev/sda", 200}}}},
		{"device-read-bps", "/dev/sda:1mb,/dev/sdb:5", Options{ReadBps: []DeviceRate{{"/dev/sda", 1 << 20}, {"/dev/sdb", 5}}}},
		{"device-write-bps", "/dev/sda:1", Options{WriteBps: []DeviceRate{{"/dev/sda", 1}}}},
		{"device-read-iops", "/dev/sda:1000", Options{ReadIOps: []DeviceRate{{"/dev/sda", 1000}}}},
		{"device-write-iops", "/dev/sda:1000", Options{WriteIOps: []DeviceRate{{"/dev/sda", 1000}}}},
		{
			"post-start", "[ -e /ready ] || touch /ready",
			Options{PostStart: []Hook{{Command: []string{"/bin/sh", "-c", "[ -e /ready ] || touch /ready"}}}},
		},
		{"pre-stop", ` [ {"command": ["bye", "all"], "user": "root", "working_dir": "/x", "environment": ["A=b"], "privileged": true}, ` +
			`{"command": ["x"]}]`, Options{PreStop: []Hook{
			{Command: []string{"bye", "all"}, User: "root", WorkingDir: "/x", Environment: []string{"A=b"}, Privileged: true},
			{Command: []string{"x"}},
		}}},
	} {
		got, err := ReadOptions(map[string]string{OptionLabel(c.flag): c.value, "skep.stay": "true", "mine": "x"})
		if err != nil {
			t.Errorf("%s: %v", c.flag, err)
			continue
		}
		if diff := cmp.Diff(&c.want, got); diff != "" {
			t.Errorf("%s=%s (-want +got):\n%s", c.flag, c.value, diff)
		}
	}
}

func TestReadOptionsRefuses(t *testing.T) {
	for _, c := range []struct{ flag, value, want string }{
		{"privileged", "yes", "must be true or false"},
		{"oom-score-adj", "1001", "must be a number from -1000 to 1000"},
		{"umask", "u=rwx", "must be an octal number from 0 to 0777"},
		{"umask", "1777", "must be an octal number from 0 to 0777"},
		{"device", "ttyUSB0", `"ttyUSB0" must be /dev/NAME`},
		{"device", "/dev/a:/dev/b:x", `must be /dev/NAME`},
		{"device", "/dev/a,,/dev/b", "one of its values is empty"},
		{"device", "[1]", "is not a JSON array of strings"},
		{"device", "[]", "it has no value"},
		{"device-cgroup-rule", "c 188 rwm", "is not of the form TYPE MAJOR:MINOR ACCESS"},
		{"gpus", "some", "must be all, a number"},
		{"gpus", "0", "must be all, a number"},
		{"pid", "container:db", "cannot share a namespace"},
		{"ipc", "sharable", "must be private or shareable or none or host"},
		{"mac-address", "02:11:22:33:44", "such as 02:11:22:33:44:55"},
		{"mac-address", "01:11:22:33:44:55", "the first octet is even"},
		{"mac-address", "02:42:0a:00:00:02", "must not begin with 02:42"},
		{"shm-size", "12q", "such as 67108864, 64m or 1g"},
		{"shm-size", "-1", "such as 67108864, 64m or 1g"},
		{"storage-opt", "10g", "must be size=BYTES"},
		{"storage-opt", "size=0", "must be size=BYTES"},
		{"domainname", "a b", "without spaces"},
		{"security-opt", "seccomp=profile.json", "names a file"},
		{"security-opt", "label=colour:x", "as in label=type:spc_t"},
		{"security-opt", "everything", "must be no-new-privileges"},
		{"annotation", "a", "is not KEY=VALUE"},
		{"cpuset-cpus", "3-1", "numbers and ranges"},
		{"cpu-shares", "1", "from 2 to 262144"},
		{"blkio-weight", "5", "from 10 to 1000"},
		{"device-read-bps", "sda:5", "such as /dev/sda:100"},
		{"device-read-bps", "/dev/sda:fast", "the number of /dev/sda: must be a number of bytes"},
	} {
		_, err := ReadOptions(map[string]string{OptionLabel(c.flag): c.value})
		if !errors.Is(err, &model.Error{Kind: model.Invalid}) || !strings.Contains(err.Error(), c.want) ||
			!strings.HasPrefix(err.Error(), "label skep."+c.flag+"="+c.value+": ") {
			t.Errorf("%s=%s: %v", c.flag, c.value, err)
		}
	}
}

// TestReadHooksRefuses: such an error does not have the value, in which passwords can be.
func TestReadHooksRefuses(t *testing.T) {
	for _, c := range []struct{ value, want string }{
		{"  ", "it has no command"},
		{`[{"command": []}]`, "one of its hooks has no command"},
		{`[{"user": "root"}]`, "one of its hooks has no command"},
		{
			`[{"command": "warm-up"}]`,
			`such as [{"command": ["warm-up", "now"], "user": "root"}] in JSON: cannot unmarshal string into command of type []string`,
		},
		{`[{"comand": ["secret"]}]`, `in JSON: unknown field "comand"`},
		{`[{"command": ["secret"]}`, "in JSON: unexpected EOF"},
		{`[{"command": ["secret"]}] [`, "unexpected data after the list"},
		{`[{"command": ["secret"], "environment": ["=secret"]}]`, "has no name"},
	} {
		_, err := ReadOptions(map[string]string{"skep.pre-stop": c.value})
		if !errors.Is(err, &model.Error{Kind: model.Invalid}) || !strings.HasPrefix(err.Error(), "label skep.pre-stop: ") ||
			!strings.Contains(err.Error(), c.want) || strings.Contains(err.Error(), "secret") {
			t.Errorf("%s: %v", c.value, err)
		}
	}
}

func TestPowers(t *testing.T) {
	for _, c := range []struct {
		flag, value string
		reaches     bool
		consent     Consent
	}{
		{"privileged", "true", true, ConsentPrivileged},
		{"privileged", "false", false, ""},
		{"post-start", "id", false, ""},
		{"post-start", `[{"command":["id"],"privileged":true}]`, true, ConsentPrivileged},
		{"pre-stop", `[{"command":["id"],"privileged":true}]`, true, ConsentPrivileged},
		{"device", "/dev/fuse", true, ConsentDevices},
		{"device", "nvidia.com/gpu=all", true, ConsentDevices},
		{"device-cgroup-rule", "c 1:3 r", true, ConsentDevices},
		{"gpus", "all", true, ConsentDevices},
		{"pid", "host", true, ConsentHostNamespaces},
		{"ipc", "host", true, ConsentHostNamespaces},
		{"ipc", "none", false, ""},
		{"uts", "host", true, ConsentHostNamespaces},
		{"cgroupns", "host", true, ConsentHostNamespaces},
		{"cgroupns", "private", false, ""},
		{"cgroup-parent", "/", true, ConsentHostNamespaces},
		{"security-opt", "no-new-privileges", false, ""},
		{"security-opt", "no-new-privileges=false", true, ""},
		{"security-opt", "seccomp=unconfined", true, ""},
		{"security-opt", "systempaths=unconfined", true, ConsentPrivileged},
		{"annotation", "a=b", true, ""},
		{"annotation", "run.oci.seccomp_bpf_data=x", true, ConsentPrivileged},
		{"shm-size", "1g", false, ""},
		{"cpu-rt-runtime", "1000", true, ""},
		{"oom-kill-disable", "true", true, ""},
	} {
		o, err := ReadOptions(map[string]string{OptionLabel(c.flag): c.value})
		if err != nil {
			t.Fatal(err)
		}
		var want []Privilege
		if c.reaches {
			want = []Privilege{{OptionLabel(c.flag), c.consent}}
		}
		if diff := cmp.Diff(want, o.Privileges()); diff != "" {
			t.Errorf("%s=%s (-want +got):\n%s", c.flag, c.value, diff)
		}
		if missing, ok := Missing(o.Privileges(), nil); ok != (c.consent != "") || missing.Consent != c.consent {
			t.Errorf("%s=%s misses %v", c.flag, c.value, missing)
		}
		if missing, ok := Missing(o.Privileges(), Consents()); ok {
			t.Errorf("%s=%s misses %v although all is allowed", c.flag, c.value, missing)
		}
	}
}

func TestSameOptions(t *testing.T) {
	a := map[string]string{"skep.pid": "host", "skep.stay": "true", "x": "1"}
	b := maps.Clone(a)
	b["x"], b["skep.stay"] = "2", "false"
	if !SameOptions(a, b) {
		t.Error("labels that are no options count")
	}
	b["skep.shm-size"] = "1g"
	if SameOptions(a, b) || SameOptions(b, a) {
		t.Error("a further option does not count")
	}
}

func TestChooseGPUs(t *testing.T) {
	nvidia := []string{"nvidia.com/gpu=0", "nvidia.com/gpu=GPU-7a1", "nvidia.com/gpu=10", "nvidia.com/gpu=2", "nvidia.com/gpu=all"}
	for _, c := range []struct {
		want string
		have []string
		get  []string
	}{
		{"all", nvidia, []string{"nvidia.com/gpu=all"}},
		{"2", nvidia, []string{"nvidia.com/gpu=0", "nvidia.com/gpu=2"}},
		{"4", nvidia, nil},
		{"device=GPU-7a1", nvidia, []string{"nvidia.com/gpu=GPU-7a1"}},
		{"device=7", nvidia, nil},
		{"all", nil, nil},
		{"all", []string{"intel.com/gpu=card0", "intel.com/gpu=card1"}, []string{"intel.com/gpu=card0", "intel.com/gpu=card1"}},
		{"driver=nvidia", []string{"amd.com/gpu=0"}, nil},
		{"1", []string{"acme.com/radio=0"}, nil},
	} {
		g, err := ReadGPUs(c.want)
		if err != nil {
			t.Fatal(err)
		}
		got, ok := g.Choose(c.have)
		if diff := cmp.Diff(c.get, got); diff != "" || ok != (c.get != nil) {
			t.Errorf("%s of %v: %v (-want +got):\n%s", c.want, c.have, ok, diff)
		}
	}
}

func FuzzReadOptions(f *testing.F) {
	for flag := range optionReaders(new(Options)) {
		for _, value := range []string{
			"true", "host", "64m", "/dev/a:/dev/b:rw", "a=b", "c 1:3 r", "0-3", "100", `["x"]`, "/dev/a:5", "device=1",
		} {
			f.Add(flag, value)
		}
	}
	f.Fuzz(func(t *testing.T, flag, value string) {
		o, err := ReadOptions(map[string]string{OptionLabel(flag): value})
		if err != nil {
			return
		}
		o.Privileges()
	})
}

func FuzzOptionList(f *testing.F) {
	f.Add("a", "b")
	f.Add("a,b", "[c")
	f.Add(`seccomp={"x":1,"y":2}`, " ")
	f.Fuzz(func(t *testing.T, a, b string) {
		values := []string{strings.TrimSpace(a), strings.TrimSpace(b)}
		if slices.Contains(values, "") || !utf8.ValidString(a) || !utf8.ValidString(b) {
			return
		}
		if got, err := splitList(OptionList(values)); err != nil || !slices.Equal(values, got) {
			t.Errorf("%q became %q: %v", values, got, err)
		}
	})
}
