package containeropt

import (
	"slices"
	"strconv"
	"strings"

	"github.com/docker/go-units"

	"github.com/skep-dev/skep/internal/core/model"
)

// Each function in this file returns a parser that stores one kind of value in a field of Options. Parse errors say
// what is expected; ReadOptions adds the label and its value.

func truth(to *bool) func(string) error {
	return func(value string) (err error) {
		*to, err = strconv.ParseBool(value)
		if err != nil {
			return model.Errorf(model.Invalid, "must be true or false")
		}
		return nil
	}
}

func text(to *string) func(string) error {
	return func(value string) error {
		if value == "" || strings.ContainsAny(value, " \t\r\n\x00") {
			return model.Errorf(model.Invalid, "must be a string without spaces")
		}
		*to = value
		return nil
	}
}

// hardware parses a user-chosen MAC address. The prefixes of the addresses that nodes derive from IP addresses are
// reserved.
func hardware(to *string) func(string) error {
	return func(value string) error {
		parts := strings.Split(strings.ReplaceAll(strings.ToLower(value), "-", ":"), ":")
		var bytes [6]byte
		for i, part := range parts {
			b, err := strconv.ParseUint(part, 16, 8)
			if err != nil || len(part) != 2 || len(parts) != len(bytes) {
				return model.Errorf(model.Invalid, "must be a MAC address, such as 02:11:22:33:44:55")
			}
			bytes[i] = byte(b)
		}
		switch {
		case bytes[0]&1 != 0 || bytes == [6]byte{}:
			return model.Errorf(model.Invalid, "must be a unicast MAC address: the first octet is even, and not all octets are 0")
		case bytes[0] == 2 && (bytes[1] == 0x42 || bytes[1] == 0x53):
			return model.Errorf(model.Invalid, "must not begin with 02:42 or 02:53, which are reserved for addresses that nodes assign")
		}
		*to = strings.Join(parts, ":")
		return nil
	}
}

func oneOf(to *string, values ...string) func(string) error {
	return func(value string) error {
		switch {
		case slices.Contains(values, value):
			*to = value
			return nil
		case strings.HasPrefix(value, "container:") || strings.HasPrefix(value, "service:"):
			return model.Errorf(model.Invalid,
				"containers of different services may run on different nodes, so they cannot share a namespace; must be %s",
				strings.Join(values, " or "))
		}
		return model.Errorf(model.Invalid, "must be %s", strings.Join(values, " or "))
	}
}

// given parses an optional value for which 0 differs from unset.
func given[T any](to **T, read func(*T) func(string) error) func(string) error {
	return func(value string) error {
		*to = new(T)
		return read(*to)(value)
	}
}

// mask parses a umask.
func mask(to *uint32) func(string) error {
	return func(value string) error {
		n, err := strconv.ParseUint(value, 8, 32)
		if err != nil || n > 0o777 {
			return model.Errorf(model.Invalid, "must be an octal number from 0 to 0777, such as 027")
		}
		*to = uint32(n)
		return nil
	}
}

func number(to *int64, least, most int64) func(string) error {
	return func(value string) error {
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil || n < least || n > most {
			return model.Errorf(model.Invalid, "must be a number from %d to %d", least, most)
		}
		*to = n
		return nil
	}
}

func count(to *int64) func(string) error { return number(to, 1, 1<<40) }

const (
	// storageOpt is the flag that configures a container's writable layer.
	storageOpt = "storage-opt"
	// StorageLabel is the engine label of nodes that can limit the size of a container's writable layer.
	StorageLabel = "skep.limits-storage"
)

// storageSize parses size=BYTES, the only supported storage option.
func storageSize(to *int64) func(string) error {
	return func(value string) error {
		name, bytes, _ := strings.Cut(value, "=")
		if !strings.EqualFold(strings.TrimSpace(name), "size") || size(to)(strings.TrimSpace(bytes)) != nil {
			return model.Errorf(model.Invalid, "must be size=BYTES, such as size=500m or size=10g")
		}
		return nil
	}
}

// size parses a number of bytes with an optional unit.
func size(to *int64) func(string) error {
	return func(value string) error {
		n, err := units.RAMInBytes(value)
		if err != nil || n <= 0 {
			return model.Errorf(model.Invalid, "must be a number of bytes, such as 67108864, 64m or 1g")
		}
		*to = n
		return nil
	}
}

// cpuset parses numbers and ranges of CPUs or memory nodes.
func cpuset(to *string) func(string) error {
	return func(value string) error {
		for part := range strings.SplitSeq(value, ",") {
			first, last, isRange := strings.Cut(part, "-")
			from, err := strconv.ParseUint(first, 10, 16)
			end := from
			if err == nil && isRange {
				end, err = strconv.ParseUint(last, 10, 16)
			}
			if err != nil || end < from {
				return model.Errorf(model.Invalid, "must be numbers and ranges, such as 0-2,4")
			}
		}
		*to = value
		return nil
	}
}

// list reads several values; check may be nil.
func list(to *[]string, check func(string) error) func(string) error {
	return func(value string) error {
		values, err := splitList(value)
		if err != nil {
			return err
		}
		for _, v := range values {
			if check == nil {
				continue
			}
			if err := check(v); err != nil {
				return err
			}
		}
		*to = values
		return nil
	}
}

// DeviceRate is a rate limit or weight for one host device.
type DeviceRate struct {
	Path string
	Rate int64
}

// rates reads PATH:RATE, where read reads the rate.
func rates(to *[]DeviceRate, read func(*int64) func(string) error) func(string) error {
	return func(value string) error {
		values, err := splitList(value)
		if err != nil {
			return err
		}
		*to = nil
		for _, v := range values {
			path, rate, ok := strings.Cut(v, ":")
			d := DeviceRate{Path: path}
			if !ok || !strings.HasPrefix(path, "/dev/") {
				return model.Errorf(model.Invalid, "%q is not a device and a number, such as /dev/sda:100", v)
			}
			if err := read(&d.Rate)(rate); err != nil {
				return model.Errorf(model.Invalid, "the number of %s: %v", path, err)
			}
			*to = append(*to, d)
		}
		return nil
	}
}

// readAnnotations reads KEY=VALUE pairs.
func (o *Options) readAnnotations(value string) error {
	values, err := splitList(value)
	if err != nil {
		return err
	}
	o.Annotations = make(map[string]string, len(values))
	for _, kv := range values {
		k, v, ok := strings.Cut(kv, "=")
		if !ok || k == "" {
			return model.Errorf(model.Invalid, "%q is not KEY=VALUE", kv)
		}
		o.Annotations[k] = v
	}
	return nil
}

// securityOpt splits a value of --security-opt, which has = or : after the name.
func securityOpt(value string) (name, rest string) {
	at := strings.IndexAny(value, "=:")
	if at < 0 {
		return value, ""
	}
	return value[:at], value[at+1:]
}

func checkSecurityOpt(value string) error {
	switch name, rest := securityOpt(value); {
	case name == "no-new-privileges" && (rest == "" || rest == "true" || rest == "false"),
		name == "apparmor" && rest != "",
		name == "label" && ValidLabelOption(rest),
		name == "systempaths" && rest == "unconfined",
		name == "seccomp" && (rest == "unconfined" || rest == "builtin" || strings.HasPrefix(rest, "{")):
		return nil
	case name == "seccomp" && rest != "":
		return model.Errorf(model.Invalid, "%q names a file, which nodes cannot read: write the profile itself, in JSON", value)
	case name == "label":
		return model.Errorf(model.Invalid,
			"%q must be label=disable, or user, role, type, level or filetype with a value, as in label=type:spc_t", value)
	}
	return model.Errorf(model.Invalid, "%q must be no-new-privileges, seccomp=unconfined, apparmor=PROFILE, label=… or systempaths=unconfined",
		value)
}
