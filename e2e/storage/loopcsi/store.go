package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"strings"

	"golang.org/x/sys/unix"
	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protoreflect"
)

// volume is the stored state of a volume.
type volume struct {
	ID        string
	Size      int64
	Formatted bool
	// Node is the node that the volume is attached to.
	Node string
	// Mounts holds the state of each node that has staged the volume. That includes nodes that were cut off.
	Mounts map[string]*mounts
}

type mounts struct {
	Device, Staging string
	Targets         map[string]bool
	CutOff          bool
}

func (d *driver) path(name string) string { return filepath.Join(d.dir, filepath.Base(name)) }

func (d *driver) image(v *volume) string { return d.path(v.ID + ".img") }

// load returns the volume with an ID, or a NotFound error.
func (d *driver) load(id string) (*volume, error) {
	data, err := os.ReadFile(d.path(id + ".json"))
	if errors.Is(err, fs.ErrNotExist) {
		return nil, status.Errorf(codes.NotFound, "no volume %s", id)
	}
	v := new(volume)
	return v, errors.Join(err, json.Unmarshal(data, v))
}

func (d *driver) save(v *volume) error {
	data, err := json.Marshal(v)
	file := d.path(v.ID + ".json")
	return errors.Join(err, os.WriteFile(file+".new", data, 0o600), os.Rename(file+".new", file))
}

// log appends a line to a file of the store.
func (d *driver) log(file, format string, args ...any) {
	f, err := os.OpenFile(d.path(file), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err == nil {
		_, err = fmt.Fprintf(f, format+"\n", args...)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		panic(err) // a test must not pass because its evidence is missing
	}
}

func (d *driver) violation(format string, args ...any) error {
	d.log("violations", format, args...)
	return status.Errorf(codes.FailedPrecondition, format, args...)
}

// required returns the fields that the request of a method must have.
func required(method string) []string {
	return strings.Fields(map[string]string{
		"CreateVolume":               "name volume_capabilities",
		"DeleteVolume":               "volume_id",
		"ValidateVolumeCapabilities": "volume_id volume_capabilities",
		"ControllerPublishVolume":    "volume_id node_id volume_capability",
		"ControllerUnpublishVolume":  "volume_id",
		"ControllerExpandVolume":     "volume_id capacity_range",
		"NodeStageVolume":            "volume_id staging_target_path volume_capability",
		"NodeUnstageVolume":          "volume_id staging_target_path",
		"NodePublishVolume":          "volume_id target_path volume_capability",
		"NodeUnpublishVolume":        "volume_id target_path",
		"NodeExpandVolume":           "volume_id volume_path",
	}[method])
}

// intercept checks the fields and secrets of a call about a volume, injects failures, and locks the volume.
func (d *driver) intercept(ctx context.Context, req any, info *grpc.UnaryServerInfo, handle grpc.UnaryHandler) (any, error) {
	method := path.Base(info.FullMethod)
	fields := required(method)
	message, ok := req.(proto.Message)
	if len(fields) == 0 || !ok {
		return handle(ctx, req)
	}
	m := message.ProtoReflect()
	field := func(name string) protoreflect.FieldDescriptor {
		return m.Descriptor().Fields().ByName(protoreflect.Name(name))
	}
	for _, name := range fields {
		if !m.Has(field(name)) {
			d.log("violations", "%s without %s", method, name)
			return nil, status.Errorf(codes.InvalidArgument, "%s is missing", name)
		}
	}
	if with, ok := req.(interface{ GetSecrets() map[string]string }); ok && with.GetSecrets()["password"] != d.password {
		return nil, status.Errorf(codes.Unauthenticated, "wrong password %q", with.GetSecrets()["password"])
	}
	if text, err := os.ReadFile(d.path("fail-" + method)); err == nil {
		return nil, status.Error(codes.Internal, string(text))
	}
	id := m.Get(field(fields[0])).String()
	lock, err := os.OpenFile(d.path(id+".lock"), os.O_CREATE|os.O_RDWR, 0o600)
	if err != nil {
		return nil, err
	}
	defer lock.Close()
	if unix.Flock(int(lock.Fd()), unix.LOCK_EX|unix.LOCK_NB) != nil {
		// A returning node may unmount while another node mounts, and a new leader may repeat a call in progress.
		return nil, status.Errorf(codes.Aborted, "another call about %s is in progress", id)
	}
	resp, err := handle(ctx, req)
	if err == nil {
		d.log("events", "%s %s %s", method, id, d.node)
	}
	return resp, err
}
