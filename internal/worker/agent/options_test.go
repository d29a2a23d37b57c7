package agent

import (
	"errors"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/moby/moby/api/types/blkiodev"
	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
	"github.com/skep-dev/skep/internal/core/task/containeropt"
)

func TestOptions(t *testing.T) {
	task := &api.Task{ServiceAnnotations: &api.Annotations{Labels: map[string]string{
		"skep.privileged": "true", "skep.device": "/dev/fuse,acme.com/radio=0", "skep.gpus": "2", "skep.device-cgroup-rule": "c 1:3 r",
		"skep.pid": "host", "skep.ipc": "none", "skep.uts": "host", "skep.cgroupns": "private", "skep.cgroup-parent": "/batch",
		"skep.shm-size": "1m", "skep.domainname": "example.org", "skep.group-add": "video", "skep.security-opt": "no-new-privileges",
		"skep.annotation": "a=b", "skep.cpuset-cpus": "0", "skep.cpuset-mems": "0", "skep.cpu-shares": "5", "skep.cpu-quota": "5000",
		"skep.cpu-period": "10000", "skep.cpu-rt-period": "7", "skep.cpu-rt-runtime": "6", "skep.oom-kill-disable": "true",
		"skep.blkio-weight": "20", "skep.blkio-weight-device": "/dev/a:30", "skep.device-read-bps": "/dev/a:1",
		"skep.device-write-bps": "/dev/a:2",
		"skep.oom-score-adj":    "-5", "skep.umask": "027",
		"skep.mac-address":      "02:11:22:33:44:55",
		"skep.device-read-iops": "/dev/a:3", "skep.device-write-iops": "/dev/a:4",
	}}}
	config, host := new(container.Config), &container.HostConfig{OomScoreAdj: 7}
	if err := addOptions(config, host, task); !errors.Is(err, &model.Error{Kind: model.Precondition}) {
		t.Errorf("without consents: %v", err)
	}
	containeropt.SetAllowed(task, containeropt.Consents())
	if err := addOptions(config, host, task); err != nil {
		t.Fatal(err)
	}
	rate := func(n uint64) []*blkiodev.ThrottleDevice {
		return []*blkiodev.ThrottleDevice{{Path: "/dev/a", Rate: n}}
	}
	want := &container.HostConfig{
		Privileged: true, PidMode: "host", IpcMode: "none", UTSMode: "host", CgroupnsMode: "private", ShmSize: 1 << 20,
		OomScoreAdj: -5, Umask: new(uint32(0o27)),
		GroupAdd: []string{"video"}, SecurityOpt: []string{"no-new-privileges"}, Annotations: map[string]string{"a": "b"},
		Resources: container.Resources{
			CgroupParent:      "/batch",
			Devices:           []container.DeviceMapping{{PathOnHost: "/dev/fuse", PathInContainer: "/dev/fuse", CgroupPermissions: "rwm"}},
			DeviceCgroupRules: []string{"c 1:3 r"},
			DeviceRequests: []container.DeviceRequest{
				{Driver: "cdi", DeviceIDs: []string{"acme.com/radio=0"}}, {Count: 2, Capabilities: [][]string{{"gpu"}}},
			},
			CpusetCpus: "0", CpusetMems: "0", CPUShares: 5, CPUQuota: 5000, CPUPeriod: 10000, CPURealtimePeriod: 7, CPURealtimeRuntime: 6,
			OomKillDisable: new(true), BlkioWeight: 20, BlkioWeightDevice: []*blkiodev.WeightDevice{{Path: "/dev/a", Weight: 30}},
			BlkioDeviceReadBps: rate(1), BlkioDeviceWriteBps: rate(2), BlkioDeviceReadIOps: rate(3), BlkioDeviceWriteIOps: rate(4),
		},
	}
	if diff := cmp.Diff(want, host); diff != "" || config.Domainname != "example.org" {
		t.Errorf("domain %q, host (-want +got):\n%s", config.Domainname, diff)
	}
	networking, err := addMAC(nil, "bridge", task)
	if err != nil || networking.EndpointsConfig["bridge"].MacAddress.String() != "02:11:22:33:44:55" {
		t.Errorf("%+v, %v", networking, err)
	}
	if seen := len(containeropt.OptionLabels(task.GetServiceAnnotations().GetLabels())); seen != 31 {
		t.Errorf("%d options: add new ones here", seen)
	}
}
