package dataplane

import "github.com/skep-dev/skep/platform/subnet"

// Settings are the part of the configuration that may change while the daemon runs.
type Settings struct {
	// Pools are where networks of this node get their subnets from; none are free private networks.
	Pools []subnet.Pool
	// MTU is that of the local network; zero follows the host's default route.
	MTU int
	// NoICC keeps containers on the network "bridge" from reaching each other, except at published ports.
	NoICC bool
}

// Configure changes the settings. Run applies them to running containers at once.
func (d *Dataplane) Configure(s Settings) {
	d.mu.Lock()
	d.settings = s
	d.mu.Unlock()
	wake(d.ended)
}
