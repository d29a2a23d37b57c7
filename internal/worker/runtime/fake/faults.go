package fake

import (
	"context"
	"errors"
)

// Fault is a defect of the machine that keeps containers from starting. Running containers are not affected.
type Fault string

// The values of Fault.
const (
	NoFault Fault = ""
	// DiskFull fails pulls, creations and starts.
	DiskFull Fault = "disk full"
	// DiskStalled makes them hang until the fault ends, whatever happens to their context.
	DiskStalled Fault = "disk stalled"
	// NoRuntime fails only starts.
	NoRuntime Fault = "no runtime"
)

// SetFault gives the machine a fault, or repairs it. A machine with DiskStalled must be repaired before its test ends.
func (e *Engine) SetFault(f Fault) {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.fault == DiskStalled {
		close(e.thawed)
	}
	e.fault = f
	if f == DiskStalled {
		e.thawed = make(chan struct{})
	}
}

// ProbeDisk implements runtime.HostProber. Every write begins with it.
func (e *Engine) ProbeDisk() error {
	e.mu.Lock()
	fault, thawed := e.fault, e.thawed
	e.mu.Unlock()
	switch fault { //nolint:exhaustive // the others do not concern the disk
	case DiskFull:
		return errors.New("the disk of its data root is full")
	case DiskStalled:
		<-thawed
	}
	return nil
}

// ProbeRuntime implements runtime.HostProber. Every start begins with it.
func (e *Engine) ProbeRuntime(context.Context) error {
	e.mu.Lock()
	defer e.mu.Unlock()
	if e.fault == NoRuntime {
		return errors.New("it has no OCI runtime")
	}
	return nil
}

// LowOnSpace implements runtime.HostProber.
func (e *Engine) LowOnSpace() bool {
	e.mu.Lock()
	defer e.mu.Unlock()
	return e.fault == DiskFull
}
