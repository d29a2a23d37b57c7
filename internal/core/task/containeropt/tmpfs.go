package containeropt

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// The options of tmpfs mounts, without and with a value. Others, such as bind, would make it another kind of mount.
const (
	tmpfsFlags = "exec noexec suid nosuid dev nodev atime noatime diratime nodiratime relatime norelatime strictatime " +
		"nostrictatime sync async dirsync noswap inode32 inode64 ro rw"
	tmpfsValues = "size mode uid gid nr_inodes nr_blocks mpol huge"
)

// CheckTmpfsOption returns an error if a mount option, a name with an optional value, is not valid for tmpfs.
func CheckTmpfsOption(option []string) error {
	switch {
	case len(option) == 2 && !isTmpfsValue(option[0], option[1]):
		return model.Errorf(model.Invalid, "%q is not a tmpfs option: its value must be a number", strings.Join(option, "="))
	case len(option) == 1 && slices.Contains(strings.Fields(tmpfsFlags), option[0]):
	case len(option) == 2 && slices.Contains(strings.Fields(tmpfsValues), option[0]) && option[1] != "" && !strings.Contains(option[1], ","):
	default:
		return model.Errorf(model.Invalid, "%q is not a tmpfs option: use flags such as exec or noatime, or one of %s with a value",
			strings.Join(option, "="), strings.ReplaceAll(tmpfsValues, " ", ", "))
	}
	return nil
}

// isTmpfsValue reports false if an option takes a number, and a value is none.
func isTmpfsValue(name, value string) bool {
	base := 0
	switch name {
	case "uid", "gid":
	case "mode":
		base = 8
	case "size", "nr_inodes", "nr_blocks":
		if n := len(value) - 1; n > 0 && strings.Contains("kmgtpe%", strings.ToLower(value[n:])) {
			value = value[:n]
		}
	default:
		return true
	}
	_, err := strconv.ParseUint(value, base, 64)
	return err == nil
}

// TmpfsOptions returns the options of a tmpfs mount other than its size and mode. They are stored as JSON.
func TmpfsOptions(m *api.Mount) ([][]string, error) {
	text := m.GetTmpfsOptions().GetOptions()
	if text == "" {
		return nil, nil
	}
	var options [][]string
	if err := json.Unmarshal([]byte(text), &options); err != nil {
		return nil, model.Errorf(model.Invalid, "read the options of tmpfs %s: %w", m.GetTarget(), err)
	}
	for _, option := range options {
		if err := CheckTmpfsOption(option); err != nil {
			return nil, model.Errorf(model.Invalid, "mount %s: %w", m.GetTarget(), err)
		}
	}
	return options, nil
}
