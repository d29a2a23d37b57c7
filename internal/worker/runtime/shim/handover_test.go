package shim

import (
	"encoding/json"
	"os"
	"path/filepath"
	"strings"
	"testing"

	runcoptions "github.com/containerd/containerd/api/types/runc/options"
	"github.com/google/go-cmp/cmp"
	"github.com/opencontainers/runtime-spec/specs-go"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/anypb"
)

// What containerd stores reveals nothing, and the shim gets the specification and options unchanged.
func TestHandOver(t *testing.T) {
	spec := &specs.Spec{
		Version: "1.2.0", Hostname: "canary-host", Annotations: map[string]string{"canary": "label"},
		Process: &specs.Process{Args: []string{"canary-argument"}, Env: []string{"E=canary-env"}},
		Linux:   &specs.Linux{CgroupsPath: "/canary", UIDMappings: []specs.LinuxIDMapping{{HostID: 7, Size: 1}}},
	}
	kept, err := anypb.New(&runcoptions.Options{BinaryName: "crun", IoUid: 7})
	if err != nil {
		t.Fatal(err)
	}
	blank, passed, err := HandOver(spec, kept)
	if err != nil {
		t.Fatal(err)
	}
	data, err := json.Marshal(blank)
	if err != nil || strings.Contains(string(data)+string(kept.GetValue()), "canary") || blank.Linux.UIDMappings[0].HostID != 7 {
		t.Errorf("containerd keeps %s and %q: %v", data, kept.GetValue(), err)
	}
	bundle := t.TempDir()
	if err := placeSpec(bundle, passed, nil); err != nil {
		t.Fatal(err)
	}
	if !proto.Equal(passed, kept) {
		t.Errorf("options are %v, want %v", passed, kept)
	}
	got := new(specs.Spec)
	data, err = os.ReadFile(filepath.Join(bundle, "config.json"))
	if err == nil {
		err = json.Unmarshal(data, got)
	}
	if diff := cmp.Diff(spec, got); diff != "" {
		t.Errorf("in the bundle (-want +got): %v\n%s", err, diff)
	}
}

func FuzzTakeSpec(f *testing.F) {
	f.Add([]byte("\x08\x01\x8a\xd7\x03\x02{}"))
	f.Add([]byte("\x8a\xd7\x03\x7f"))
	f.Fuzz(func(t *testing.T, fields []byte) {
		options := &anypb.Any{Value: fields}
		if text := takeSpec(options); len(text) > len(fields) || len(options.GetValue()) > len(fields) {
			t.Errorf("%q became %q and %q", fields, text, options.GetValue())
		}
	})
}
