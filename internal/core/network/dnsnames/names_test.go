package dnsnames

import (
	"fmt"
	"net/netip"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"
)

func addrs(texts ...string) []netip.Addr {
	var out []netip.Addr
	for _, text := range texts {
		out = append(out, netip.MustParseAddr(text))
	}
	return out
}

func network(i int) Network {
	return Network{
		ID: fmt.Sprint("n", i), Name: fmt.Sprint("net", i), Ingress: i == 0,
		Subnets: []netip.Prefix{
			netip.PrefixFrom(netip.AddrFrom4([4]byte{10, 0, byte(i), 0}), 24), netip.MustParsePrefix(fmt.Sprintf("fd00:%d::/64", i)),
		},
	}
}

func service(id string, virtual bool, networks ...int) Service {
	s := Service{ID: id, Name: id, Virtual: virtual}
	for _, n := range networks {
		s.VIPs = append(s.VIPs, VIP{fmt.Sprint("n", n), netip.AddrFrom4([4]byte{10, 0, byte(n), 200 + id[1] - '0'})})
	}
	return s
}

// endpoint is a task's whose containers call themselves what their service is called, "host-"
// and their task, and by a short id.
func endpoint(network int, task, service string, last int, routable bool) Endpoint {
	return Endpoint{
		Key: Key{fmt.Sprint("n", network), task}, Service: service, Name: service + "." + task, Aliases: []string{service + "-too"},
		Names: []string{service, "Host-" + task, "id" + task}, Routable: routable,
		Addrs: addrs(fmt.Sprintf("10.0.%d.%d", network, last), fmt.Sprintf("fd00:%d::%d", network, last)),
	}
}

func start() *Table {
	t := new(Table)
	t.Merge(Update{
		Networks: []Network{network(0), network(1)},
		Services: []Service{service("s1", true, 0, 1), service("s2", false)},
		Endpoints: []Endpoint{
			endpoint(1, "a", "s1", 3, true), endpoint(1, "b", "s1", 4, true), endpoint(1, "c", "s1", 5, false),
			endpoint(0, "b", "s1", 4, true), endpoint(1, "d", "s2", 6, true), endpoint(1, "e", "s2", 7, true),
			{Key: Key{"n1", "run"}, Name: "plain", Aliases: []string{"other", "s2"}, Routable: true, Addrs: addrs("10.0.1.9")},
		},
		Locals: []Local{{Place{"n1", netip.MustParseAddr("10.0.1.3")}, []string{"Only-Here", "s1"}}},
	})
	return t
}

func TestLookup(t *testing.T) {
	table := start()
	for name, c := range map[string]struct {
		name  string
		in    []string
		known bool
		addrs string
	}{
		"service address":              {"s1", []string{"n1"}, true, "[10.0.1.201]"},
		"not of the ingress network":   {"s1", []string{"n0", "n1"}, true, "[10.0.1.201]"},
		"in the ingress network alone": {"tasks.s1", []string{"n0"}, false, "[]"},
		"of the first that knows it":   {"s1", []string{"n2", "n1"}, true, "[10.0.1.201]"},
		"any case, with a dot":         {"S1.", []string{"n1"}, true, "[10.0.1.201]"},
		"with the network's name":      {"s1.net1", []string{"n0", "n1"}, true, "[10.0.1.201]"},
		"not on the network":           {"s1", []string{"n2"}, false, "[]"},
		"round robin, and an alias":    {"s2", []string{"n1"}, true, "[10.0.1.6 10.0.1.7 10.0.1.9 fd00:1::6 fd00:1::7]"},
		"tasks of a service":           {"tasks.s1", []string{"n1"}, true, "[10.0.1.3 10.0.1.4 fd00:1::3 fd00:1::4]"},
		"tasks of an alias":            {"tasks.s2-too", []string{"n1"}, true, "[10.0.1.6 10.0.1.7 fd00:1::6 fd00:1::7]"},
		"alias leads to the address":   {"s1-too", []string{"n1"}, true, "[10.0.1.201]"},
		"alias of round robin":         {"s2-too", []string{"n1"}, true, "[10.0.1.6 10.0.1.7 fd00:1::6 fd00:1::7]"},
		"alias of a container":         {"other", []string{"n1"}, true, "[10.0.1.9]"},
		"task by name":                 {"s1.b", []string{"n1"}, true, "[10.0.1.4 fd00:1::4]"},
		"task by id":                   {"b", []string{"n1"}, true, "[10.0.1.4 fd00:1::4]"},
		"task that is not routable":    {"s1.c", []string{"n1"}, true, "[]"},
		"host name":                    {"host-b", []string{"n1"}, true, "[10.0.1.4 fd00:1::4]"},
		"host name with the network's": {"host-b.net1", []string{"n1"}, true, "[10.0.1.4 fd00:1::4]"},
		"host name of a starting task": {"host-c", []string{"n1"}, true, "[10.0.1.5 fd00:1::5]"},
		"short id":                     {"idd", []string{"n1"}, true, "[10.0.1.6 fd00:1::6]"},
		"what only its node knows":     {"only-here", []string{"n1"}, true, "[10.0.1.3 fd00:1::3]"},
		"a name of the outside":        {"example.org", []string{"n1"}, false, "[]"},
		"tasks of a service elsewhere": {"tasks.s2", []string{"n0"}, false, "[]"},
	} {
		t.Run(name, func(t *testing.T) {
			a := table.Lookup(c.in, c.name)
			if a.Known != c.known || fmt.Sprint(a.Addrs) != c.addrs {
				t.Errorf("%s in %v: %v, want %v %s", c.name, c.in, a, c.known, c.addrs)
			}
		})
	}
}

// TestSharedHostName: tasks that all have one host name are answered as a service's are, once one is healthy.
func TestSharedHostName(t *testing.T) {
	table := start()
	healthy, starting := endpoint(1, "x", "s3", 20, true), endpoint(1, "y", "s3", 21, false)
	healthy.Names, starting.Names = []string{"shared"}, []string{"shared"}
	table.Merge(Update{Endpoints: []Endpoint{healthy, starting}})
	if got := fmt.Sprint(table.Lookup([]string{"n1"}, "shared").Addrs); got != "[10.0.1.20 fd00:1::20]" {
		t.Errorf("got %s", got)
	}
}

// TestOwnStackFirst has two stacks with a service db. Network 1 is shared, and network 2 is the shop's own.
func TestOwnStackFirst(t *testing.T) {
	db := func(stack string, last byte, networks ...int) (Service, []Endpoint) {
		s := Service{ID: stack, Name: stack + "_db", Stack: stack, Virtual: true}
		var tasks []Endpoint
		for _, n := range networks {
			s.VIPs = append(s.VIPs, VIP{fmt.Sprint("n", n), netip.AddrFrom4([4]byte{10, 0, byte(n), last})})
			e := endpoint(n, stack, stack, int(last)+1, true)
			e.Aliases, e.Addrs = []string{"db"}, e.Addrs[:1]
			tasks = append(tasks, e)
		}
		return s, tasks
	}
	for name, c := range map[string]struct {
		stack, name string
		in          []int
		tasks       bool
		want        string
	}{
		"in a later network":      {"shop", "db", []int{2}, true, "[10.0.2.10]"},
		"in the same network":     {"shop", "db", []int{1}, true, "[10.0.1.10]"},
		"tasks":                   {"shop", "tasks.db", []int{1}, true, "[10.0.1.11]"},
		"without tasks":           {"shop", "db", []int{2}, false, "[10.0.2.10]"},
		"tasks, without any":      {"shop", "tasks.db", []int{2}, false, "[]"},
		"in no common network":    {"shop", "db", []int{3}, true, "[10.0.1.20]"},
		"with the network's name": {"shop", "db.net1", []int{2}, true, "[10.0.1.20]"},
		"the other's full name":   {"shop", "blog_db", []int{2}, true, "[10.0.1.20]"},
		"a stack without db":      {"wiki", "db", []int{2}, true, "[10.0.1.20]"},
	} {
		t.Run(name, func(t *testing.T) {
			shop, own := db("shop", 10, c.in...)
			blog, all := db("blog", 20, 1)
			if c.tasks {
				all = append(all, own...)
			}
			table := new(Table)
			table.Merge(Update{
				Networks: []Network{network(1), network(2), network(3)}, Endpoints: all,
				Services: []Service{shop, blog, {ID: "app", Name: c.stack + "_app", Stack: c.stack}},
			})
			stack := table.StackOf(c.stack + "_app.1.abcdefghijklmnopqrstuvwxy")
			if a := table.LookupFor(stack, []string{"n1", "n2"}, c.name); !a.Known || fmt.Sprint(a.Addrs) != c.want {
				t.Errorf("got %v, want %s", a, c.want)
			}
		})
	}
}

func TestReverse(t *testing.T) {
	table := start()
	for addr, want := range map[string]string{
		"10.0.1.4": "s1.b.net1 true", "10.0.1.201": "s1.net1 true", "10.0.1.77": " true", "192.0.2.1": " false", "fd00:1::4": "s1.b.net1 true",
		"10.0.1.5": " true",
	} {
		name, authoritative := table.Reverse([]string{"n1"}, netip.MustParseAddr(addr))
		if got := fmt.Sprint(name, " ", authoritative); got != want {
			t.Errorf("reverse of %s: %q, want %q", addr, got, want)
		}
	}
}

// drawUpdate draws any update over few networks, services and tasks.
func drawUpdate(t *rapid.T) Update {
	some := func(what string) []int {
		return rapid.SliceOfNDistinct(rapid.IntRange(0, 3), 0, 4, rapid.ID).Draw(t, what)
	}
	u := Update{Complete: rapid.IntRange(0, 5).Draw(t, "complete") == 0}
	for _, i := range some("networks") {
		u.Networks = append(u.Networks, network(i))
	}
	for _, i := range some("gone networks") {
		u.GoneNetworks = append(u.GoneNetworks, fmt.Sprint("n", i))
	}
	for _, i := range some("services") {
		u.Services = append(u.Services, service(fmt.Sprint("s", i), rapid.Bool().Draw(t, "virtual"), some("in")...))
	}
	for _, i := range some("gone services") {
		u.GoneServices = append(u.GoneServices, fmt.Sprint("s", i))
	}
	for _, i := range some("tasks") {
		e := endpoint(rapid.IntRange(0, 2).Draw(t, "network"), fmt.Sprint("t", i), fmt.Sprint("s", i%2), rapid.IntRange(2, 5).Draw(t, "host"),
			rapid.Bool().Draw(t, "routable"))
		u.Endpoints = append(u.Endpoints, e)
	}
	for _, i := range some("gone tasks") {
		u.GoneEndpoints = append(u.GoneEndpoints, Key{fmt.Sprint("n", rapid.IntRange(0, 2).Draw(t, "network")), fmt.Sprint("t", i)})
	}
	for _, i := range some("locals") {
		place := Place{fmt.Sprint("n", i), netip.AddrFrom4([4]byte{10, 0, byte(i), byte(rapid.IntRange(2, 5).Draw(t, "host"))})}
		if rapid.Bool().Draw(t, "here") {
			u.Locals = append(u.Locals, Local{place, []string{"local", fmt.Sprint("local", i)}})
		} else {
			u.GoneLocals = append(u.GoneLocals, place)
		}
	}
	return u
}

// TestIncrementsEqualFromScratch checks that a Table answers like one that received only what is
// left, and never returns an endpoint that is not routable.
func TestIncrementsEqualFromScratch(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		var table, scratch Table
		for range rapid.IntRange(1, 12).Draw(t, "updates") {
			table.Merge(drawUpdate(t))
		}
		scratch.Merge(table.Snapshot())
		if diff := cmp.Diff(scratch.Snapshot(), table.Snapshot(), cmp.Comparer(func(a, b netip.Addr) bool { return a == b }),
			cmp.Comparer(func(a, b netip.Prefix) bool { return a == b })); diff != "" {
			t.Fatal(diff)
		}
		usable := map[netip.Addr]bool{}
		for _, e := range table.Snapshot().Endpoints {
			for _, a := range e.Addrs {
				usable[a] = usable[a] || e.Routable
			}
		}
		for _, s := range table.Snapshot().Services {
			for _, v := range s.VIPs {
				usable[v.Addr] = true
			}
		}
		for _, id := range []string{"n0", "n1", "n2"} {
			for _, name := range []string{"s0", "s1", "tasks.s0", "s1-too", "s0.t0", "t1", "host-t1", "idt2", "local", "local1", "s1.net1"} {
				a, b := table.Lookup([]string{id}, name), scratch.Lookup([]string{id}, name)
				if a.Known != b.Known || !slices.Equal(a.Addrs, b.Addrs) {
					t.Fatalf("%s in %s: %v, from scratch %v", name, id, a, b)
				}
				for _, at := range a.Addrs {
					if ownName := name == "s0" || name == "s1" || name == "s1.net1" || name == "host-t1" || name == "idt2"; !usable[at] && !ownName {
						t.Fatalf("%s leads to %s", name, at)
					}
				}
			}
		}
		for _, id := range table.Snapshot().Networks {
			table.Merge(Update{GoneNetworks: []string{id.ID}})
		}
		rest := table.Snapshot()
		gone := Update{}
		for _, s := range rest.Services {
			gone.GoneServices = append(gone.GoneServices, s.ID)
		}
		for _, e := range rest.Endpoints {
			gone.GoneEndpoints = append(gone.GoneEndpoints, e.Key)
		}
		for _, l := range rest.Locals {
			gone.GoneLocals = append(gone.GoneLocals, l.Place)
		}
		if table.Merge(gone); !table.Empty() || len(table.named)+len(table.tasks) > 0 {
			t.Fatalf("left behind: %v", table)
		}
	})
}

// A container's own networks answer before a shared one, and a filtered endpoint gets no names from its node.
func TestSharedNetwork(t *testing.T) {
	shared, other := network(1), endpoint(1, "other", "s1", 3, true)
	shared.Shared, other.Filtered = true, true
	table := new(Table)
	table.Merge(Update{
		Networks: []Network{shared, network(2)}, Endpoints: []Endpoint{other, endpoint(2, "own", "s1", 4, true)},
		Locals: []Local{{Place{"n1", netip.MustParseAddr("10.0.1.3")}, []string{"db"}}},
	})
	for name, want := range map[string][]netip.Addr{"s1": addrs("10.0.2.4", "fd00:2::4"), "idother": other.Addrs, "db": nil} {
		if got := table.Lookup([]string{"n1", "n2"}, name).Addrs; !slices.Equal(got, want) {
			t.Errorf("%s: got %v, want %v", name, got, want)
		}
	}
}
