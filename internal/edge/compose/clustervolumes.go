package compose

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/compose-spec/compose-go/v2/types"
	"github.com/docker/go-units"
	"github.com/moby/moby/api/types/mount"
	"github.com/moby/moby/api/types/volume"

	"github.com/skep-dev/skep/internal/core/model/volumespec"
)

// clusterSpecKey is the extension, as Docker's client names it, that makes a volume a cluster volume.
const clusterSpecKey = "x-cluster-spec"

// clusterSpec is the value of clusterSpecKey.
type clusterSpec struct {
	Group      string `json:"group"`
	AccessMode struct {
		Scope       volume.Scope       `json:"scope"`
		Sharing     volume.SharingMode `json:"sharing"`
		MountVolume *struct {
			FsType     string   `json:"fs_type"`
			MountFlags []string `json:"mount_flags"`
		} `json:"mount_volume"`
		BlockVolume *volume.TypeBlock `json:"block_volume"`
	} `json:"access_mode"`
	Topology      *volume.TopologyRequirement `json:"accessibility_requirements"`
	CapacityRange struct {
		RequiredBytes byteSize `json:"required_bytes"`
		LimitBytes    byteSize `json:"limit_bytes"`
	} `json:"capacity_range"`
	Secrets      []volume.Secret     `json:"secrets"`
	Availability volume.Availability `json:"availability"`
}

// byteSize is a number of bytes, or a size such as 10G.
type byteSize int64

func (b *byteSize) UnmarshalJSON(text []byte) error {
	n, err := units.RAMInBytes(strings.Trim(string(text), `"`))
	*b = byteSize(n)
	return err
}

// clusterVolumes returns the cluster volumes that a deployment creates.
func (s *Stack) clusterVolumes(p *types.Project) ([]volume.CreateRequest, error) {
	var out []volume.CreateRequest
	var errs []error
	for _, key := range slices.Sorted(maps.Keys(p.Volumes)) {
		config := p.Volumes[key]
		value, ok := config.Extensions[clusterSpecKey]
		if !ok || bool(config.External) {
			continue
		}
		spec, err := readClusterSpec(p, value)
		if err == nil && config.Driver == "" {
			err = errors.New("a cluster volume needs the key driver, with the name of a CSI driver")
		}
		if err != nil {
			errs = append(errs, fmt.Errorf("volumes.%s.%s: %w", key, clusterSpecKey, err))
		}
		out = append(out, volume.CreateRequest{
			Name: config.Name, Driver: config.Driver, DriverOpts: config.DriverOpts, Labels: s.labels(config.Labels), ClusterVolumeSpec: spec,
		})
	}
	return out, errors.Join(errs...)
}

func readClusterSpec(p *types.Project, value any) (*volume.ClusterVolumeSpec, error) {
	text, err := json.Marshal(value)
	if err != nil {
		return nil, err
	}
	var in clusterSpec
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := decoder.Decode(&in); err != nil {
		return nil, errors.New(strings.TrimPrefix(err.Error(), "json: "))
	}
	mode := &volume.AccessMode{Scope: in.AccessMode.Scope, Sharing: in.AccessMode.Sharing, BlockVolume: in.AccessMode.BlockVolume}
	if fs := in.AccessMode.MountVolume; fs != nil {
		mode.MountVolume = &volume.TypeMount{FsType: fs.FsType, MountFlags: fs.MountFlags}
	} else if mode.BlockVolume == nil {
		mode.MountVolume = new(volume.TypeMount)
	}
	for i, ref := range in.Secrets {
		if declared, ok := p.Secrets[ref.Secret]; ok {
			in.Secrets[i].Secret = declared.Name
		}
	}
	return &volume.ClusterVolumeSpec{
		Group: in.Group, AccessMode: mode, AccessibilityRequirements: in.Topology, Secrets: in.Secrets, Availability: in.Availability,
		CapacityRange: &volume.CapacityRange{
			RequiredBytes: int64(in.CapacityRange.RequiredBytes), LimitBytes: int64(in.CapacityRange.LimitBytes),
		},
	}, nil
}

// clusterSource returns the source of a mount of type cluster. Groups do not belong to a stack, so they keep their names.
func clusterSource(p *types.Project, at string, v types.ServiceVolumeConfig) (string, *mount.ClusterOptions, error) {
	config, declared := p.Volumes[v.Source]
	switch {
	case v.Volume != nil || v.Bind != nil || v.Tmpfs != nil || v.Image != nil:
		return "", nil, fmt.Errorf("%s: a mount of type cluster has no options: set them in the volume's %s", at, clusterSpecKey)
	case strings.HasPrefix(v.Source, volumespec.GroupPrefix):
		return v.Source, new(mount.ClusterOptions), nil
	case !declared:
		return "", nil, fmt.Errorf("%s.source: volume %q is not declared below volumes", at, v.Source)
	}
	return config.Name, new(mount.ClusterOptions), nil
}
