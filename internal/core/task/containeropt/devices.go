package containeropt

import (
	"encoding/csv"
	"slices"
	"strconv"
	"strings"

	"github.com/skep-dev/skep/api"
	"github.com/skep-dev/skep/internal/core/model"
)

// Device is a host device that is passed to a container.
type Device struct {
	Host        string // path on the host of a device or a directory of devices
	Container   string // its path in the container
	Permissions string // any of r, w and m
}

// CDILabel is the engine label with a comma-separated list of the devices that the node has CDI specs for.
const CDILabel = "skep.cdi"

// CDIDevices returns the devices that a node lists in CDILabel.
func CDIDevices(d *api.NodeDescription) []string {
	names := d.GetEngine().GetLabels()[CDILabel]
	if names == "" {
		return nil
	}
	return strings.Split(names, ",")
}

// IsCDI reports whether a value of --device is the name of a device in CDI.
func IsCDI(device string) bool {
	kind, name, ok := strings.Cut(device, "=")
	vendor, class, split := strings.Cut(kind, "/")
	return ok && split && vendor != "" && class != "" && name != "" && !strings.ContainsAny(device, ": ")
}

func (o *Options) readDevices(value string) error {
	values, err := splitList(value)
	if err != nil {
		return err
	}
	for _, v := range values {
		if IsCDI(v) {
			o.CDI = append(o.CDI, v)
			continue
		}
		d, ok := readDevice(v)
		if !ok {
			return model.Errorf(model.Invalid,
				"%q must be /dev/NAME, /dev/NAME:/dev/NAME-IN-CONTAINER:rwm, or a CDI device such as vendor.com/class=name", v)
		}
		o.Devices = append(o.Devices, d)
	}
	return nil
}

// readDevice reads HOST[:CONTAINER][:PERMISSIONS].
func readDevice(value string) (Device, bool) {
	parts := strings.Split(value, ":")
	d := Device{Host: parts[0], Container: parts[0], Permissions: "rwm"}
	switch {
	case len(parts) == 2 && isAccess(parts[1]):
		d.Permissions = parts[1]
	case len(parts) == 2:
		d.Container = parts[1]
	case len(parts) == 3:
		d.Container, d.Permissions = parts[1], parts[2]
	}
	return d, len(parts) <= 3 && strings.HasPrefix(d.Host, "/") && strings.HasPrefix(d.Container, "/") && isAccess(d.Permissions)
}

// isAccess reports whether text is a non-empty combination of r, w and m without repeats.
func isAccess(text string) bool {
	return text != "" && len(text) <= 3 && strings.Trim(text, "rwm") == "" &&
		strings.Count(text, "r") <= 1 && strings.Count(text, "w") <= 1 && strings.Count(text, "m") <= 1
}

// checkDeviceRule checks rules such as "c 188:* rwm".
func checkDeviceRule(rule string) error {
	f := strings.Fields(rule)
	if len(f) == 3 && slices.Contains([]string{"a", "b", "c"}, f[0]) && isAccess(f[2]) {
		major, minor, ok := strings.Cut(f[1], ":")
		if ok && isDeviceNumber(major) && isDeviceNumber(minor) {
			return nil
		}
	}
	return model.Errorf(model.Invalid, "%q is not of the form TYPE MAJOR:MINOR ACCESS, such as c 188:* rwm", rule)
}

func isDeviceNumber(text string) bool {
	_, err := strconv.ParseUint(text, 10, 32)
	return text == "*" || err == nil
}

// GPUs is a request for GPUs, as given to --gpus.
type GPUs struct {
	Vendor string   // such as "nvidia"; "" for any
	Count  int      // how many; -1 for all. 0 if IDs names them
	IDs    []string // their names in CDI
}

// String describes the request, as in "2 GPUs".
func (g *GPUs) String() string {
	what := "GPU"
	if g.Vendor != "" {
		what = g.Vendor + " " + what
	}
	switch {
	case len(g.IDs) > 0:
		return what + " " + strings.Join(g.IDs, ", ")
	case g.Count > 1:
		return strconv.Itoa(g.Count) + " " + what + "s"
	}
	return what
}

func (o *Options) readGPUs(value string) error {
	g, err := ReadGPUs(value)
	o.GPUs = g
	return err
}

// ReadGPUs reads a value of --gpus: "all", a number, or fields such as device=0,1 and driver=nvidia.
func ReadGPUs(value string) (*GPUs, error) {
	bad := model.Errorf(model.Invalid, "must be all, a number, or device=0,1")
	fields, err := csv.NewReader(strings.NewReader(value)).Read()
	if err != nil {
		return nil, bad
	}
	g, last := new(GPUs), ""
	for _, field := range fields {
		key, v, ok := strings.Cut(field, "=")
		switch {
		case !ok && last == "device": // device=0,1 without the quotes that keep a field together
			key, v = "device", field
		case !ok:
			key, v = "count", field
		}
		last = key
		switch key {
		case "count":
			g.Count, err = gpuCount(v)
			if err != nil {
				return nil, bad
			}
		case "device":
			g.IDs = append(g.IDs, strings.Split(v, ",")...)
		case "driver":
			g.Vendor = v
		case "capabilities": // ignored: CDI provides a device with all its capabilities
		default:
			return nil, bad
		}
	}
	if slices.Contains(g.IDs, "") || g.Count != 0 && len(g.IDs) > 0 {
		return nil, bad
	}
	if g.Count == 0 && len(g.IDs) == 0 {
		g.Count = -1
	}
	return g, nil
}

func gpuCount(text string) (int, error) {
	if text == "all" {
		return -1, nil
	}
	n, err := strconv.Atoi(text)
	if err != nil || n < 1 {
		return 0, model.Errorf(model.Invalid, "not a number of devices")
	}
	return n, nil
}

// Choose selects the CDI devices of a node that satisfy the request. If the node has too few, ok is false.
func (g *GPUs) Choose(have []string) (chosen []string, ok bool) {
	byKind := map[string][]string{} // names of devices, by vendor and class
	for _, device := range have {
		kind, name, _ := strings.Cut(device, "=")
		vendor, class, _ := strings.Cut(kind, "/")
		if class == "gpu" && (g.Vendor == "" || vendor == g.Vendor || strings.HasPrefix(vendor, g.Vendor+".")) {
			byKind[kind] = append(byKind[kind], name)
		}
	}
	kinds := make([]string, 0, len(byKind))
	for kind := range byKind {
		kinds = append(kinds, kind)
	}
	slices.Sort(kinds)
	for _, kind := range kinds {
		if names := g.among(byKind[kind]); names != nil {
			for _, name := range names {
				chosen = append(chosen, kind+"="+name)
			}
			return chosen, true
		}
	}
	return nil, false
}

// among chooses from the names of one kind of device; nil if there are too few.
func (g *GPUs) among(names []string) []string {
	if len(g.IDs) > 0 {
		for _, id := range g.IDs {
			if !slices.Contains(names, id) {
				return nil
			}
		}
		return g.IDs
	}
	if g.Count < 0 && slices.Contains(names, "all") {
		return []string{"all"}
	}
	single := singleDevices(names)
	if len(single) == 0 || g.Count > len(single) {
		return nil
	}
	if g.Count < 0 {
		return single
	}
	return single[:g.Count]
}

// singleDevices returns one name for each device. CDI specs list a device by index and again by serial number, and
// all devices together as "all".
func singleDevices(names []string) []string {
	isNumber := func(name string) bool { _, err := strconv.Atoi(name); return err == nil }
	numbered := slices.ContainsFunc(names, isNumber)
	out := slices.DeleteFunc(slices.Clone(names), func(name string) bool { return name == "all" || numbered && !isNumber(name) })
	slices.SortFunc(out, func(a, b string) int {
		if len(a) != len(b) && numbered {
			return len(a) - len(b)
		}
		return strings.Compare(a, b)
	})
	return out
}
