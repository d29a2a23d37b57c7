package quotas

import (
	"math/big"
	"strconv"
	"strings"

	units "github.com/docker/go-units"

	"github.com/skep-dev/skep/api/skepv1"
	"github.com/skep-dev/skep/internal/core/model"
)

// Amount is a kind of resource that a quota can limit.
type Amount int

// The amounts.
const (
	CPUs Amount = iota
	Memory
	Tasks
	Ports
	Volumes
	Networks
	Secrets
	Services
	Configs
	amountCount
)

// Amounts returns all amounts, in the order in which they are shown.
func Amounts() []Amount {
	return []Amount{CPUs, Memory, Tasks, Ports, Volumes, Networks, Secrets, Services, Configs}
}

// String returns the amount's name on the command line.
func (a Amount) String() string {
	return [...]string{"cpus", "memory", "tasks", "ports", "volumes", "networks", "secrets", "services", "configs"}[a]
}

// AmountNamed returns the amount that String names so.
func AmountNamed(name string) (Amount, error) {
	var names []string
	for _, a := range Amounts() {
		if a.String() == name {
			return a, nil
		}
		names = append(names, a.String())
	}
	return 0, model.Invalidf("there is no limit of %q: choose from %s", name, strings.Join(names, ", "))
}

// Text formats a quantity for display. CPUs and memory use the command line's notation.
func (a Amount) Text(n int64) string {
	switch a {
	case CPUs:
		return strconv.FormatFloat(float64(n)/1e9, 'f', -1, 64)
	case Memory:
		return units.BytesSize(float64(n))
	default:
		return strconv.FormatInt(n, 10)
	}
}

// enough formats a limit that allows n, in the command line's notation.
func (a Amount) enough(n int64) string {
	if a == Memory { // Text rounds
		return strconv.FormatInt((n+1<<20-1)>>20, 10) + "m"
	}
	return a.Text(n)
}

// what returns the words that follow a quantity in messages.
func (a Amount) what() string {
	return [...]string{"CPUs", "of memory", "tasks", "published ports", "volumes", "networks", "secrets", "services", "configs"}[a]
}

// verb returns the words before a quantity in messages. would is "would " or "".
func (a Amount) verb(would string) string {
	if a >= Networks {
		return "its stacks " + would + "have"
	}
	return "its services " + would + "use"
}

// Of returns this amount's field of m. If the field is unset, ok is false.
func (a Amount) Of(m *skepv1.Amounts) (n int64, ok bool) {
	p := a.field(m)
	if p == nil || *p == nil {
		return 0, false
	}
	return **p, true
}

// Set sets this amount's field of m, or clears it if n is nil.
func (a Amount) Set(m *skepv1.Amounts, n *int64) { *a.field(m) = n }

func (a Amount) field(m *skepv1.Amounts) **int64 {
	if m == nil {
		return nil
	}
	return [...]**int64{&m.NanoCpus, &m.MemoryBytes, &m.Tasks, &m.Ports, &m.Volumes, &m.Networks, &m.Secrets, &m.Services, &m.Configs}[a]
}

// Parse reads a quantity in the command line's notation.
func (a Amount) Parse(text string) (n int64, err error) {
	wants := "a whole number"
	switch a {
	case CPUs:
		wants, n = "a number such as 4 or 1.5", -1
		if r, ok := new(big.Rat), !strings.ContainsAny(text, "/eEpPxX_"); ok {
			_, ok = r.SetString(text)
			if ok && r.Mul(r, big.NewRat(1e9, 1)).IsInt() && r.Num().IsInt64() {
				n = r.Num().Int64()
			}
		}
	case Memory:
		wants = "a size such as 512m or 8g"
		n, err = units.RAMInBytes(text)
	default:
		n, err = strconv.ParseInt(text, 10, 32)
	}
	if err != nil || n < 0 {
		return 0, model.Invalidf("it must be %s", wants)
	}
	return n, nil
}

// Exact formats a quantity so that Parse returns it.
func (a Amount) Exact(n int64) string {
	switch a { //nolint:exhaustive // the others are counts
	case CPUs:
		return strings.TrimSuffix(strings.TrimRight(big.NewRat(n, 1e9).FloatString(9), "0"), ".")
	case Memory:
		for i, unit := range []string{"g", "m", "k"} {
			if size := int64(1) << (30 - 10*i); n > 0 && n%size == 0 {
				return strconv.FormatInt(n/size, 10) + unit
			}
		}
	}
	return strconv.FormatInt(n, 10)
}

// Describe lists the amounts that are set, as in "cpus 4, memory 8g".
func Describe(m *skepv1.Amounts) string {
	var list []string
	for _, a := range Amounts() {
		if n, ok := a.Of(m); ok {
			list = append(list, a.String()+" "+a.Exact(n))
		}
	}
	return strings.Join(list, ", ")
}
