package shim

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"

	"github.com/opencontainers/runtime-spec/specs-go"
	"google.golang.org/protobuf/encoding/protowire"
	"google.golang.org/protobuf/types/known/anypb"
)

// specField is the field of a task's options that holds its specification. containerd passes options on to the shim as
// they are, and its own fields have low numbers.
const specField protowire.Number = 7537

// HandOver returns a placeholder specification for containerd, and task options that carry the real one to the
// shim. containerd would parse the real one several times and write it to its database, where environment
// variables and labels would persist indefinitely.
func HandOver(spec *specs.Spec, options *anypb.Any) (*specs.Spec, *anypb.Any, error) {
	text, err := json.Marshal(spec)
	if err != nil {
		return nil, nil, fmt.Errorf("encode container specification: %w", err)
	}
	blank := &specs.Spec{Version: spec.Version}
	if spec.Linux != nil { // by which containerd chooses the owner of the bundle
		blank.Linux = &specs.Linux{UIDMappings: spec.Linux.UIDMappings, GIDMappings: spec.Linux.GIDMappings}
	}
	fields := protowire.AppendTag(slices.Clone(options.GetValue()), specField, protowire.BytesType)
	return blank, &anypb.Any{TypeUrl: options.GetTypeUrl(), Value: protowire.AppendBytes(fields, text)}, nil
}

// takeSpec takes the specification out of a task's options. It returns nil if they have none.
func takeSpec(options *anypb.Any) []byte {
	fields := options.GetValue()
	for at := 0; ; {
		number, kind, size := protowire.ConsumeField(fields[at:])
		if size < 0 {
			return nil
		}
		if number == specField && kind == protowire.BytesType {
			text, _ := protowire.ConsumeBytes(fields[at+protowire.SizeTag(specField):])
			options.Value = slices.Concat(fields[:at], fields[at+size:])
			return text
		}
		at += size
	}
}

// placeSpec writes the real specification to a bundle, which is in memory. It takes it from the task's options or,
// given a key, unseals the one already in the bundle.
func placeSpec(bundle string, options *anypb.Any, key []byte) error {
	path := filepath.Join(bundle, "config.json")
	text := takeSpec(options)
	if len(key) > 0 {
		sealed, err := os.ReadFile(path)
		if err == nil {
			text, err = unsealSpec(sealed, key)
		}
		if err != nil {
			return fmt.Errorf("read container specification: %w", err)
		}
	}
	if text == nil {
		return nil // containerd was given the real one
	}
	if err := os.WriteFile(path, text, 0o600); err != nil {
		return fmt.Errorf("write container specification: %w", err)
	}
	return nil
}
