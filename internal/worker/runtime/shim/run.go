package shim

import (
	"context"
	"fmt"
	"runtime"

	"github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/manager"
	"github.com/containerd/containerd/v2/cmd/containerd-shim-runc-v2/task"
	ctdshim "github.com/containerd/containerd/v2/pkg/shim"
	"github.com/containerd/containerd/v2/pkg/shutdown"
	"github.com/containerd/containerd/v2/plugins"
	runc "github.com/containerd/go-runc"
	"github.com/containerd/plugin"
	"github.com/containerd/plugin/registry"
	"github.com/containerd/ttrpc"

	"github.com/skep-dev/skep/internal/platform/memory"
)

// RuntimeName is the name under which containerd knows the shim.
const RuntimeName = "io.containerd.skep.v1"

// Run is the shim's main function. It runs the command line that containerd passes; in a serving
// shim, it does not return until the tasks are gone.
func Run(ctx context.Context) {
	// Packages linked in register plugins of the server, which must not start here.
	registry.Reset()
	registry.Register(&plugin.Registration{
		Type:     plugins.TTRPCPlugin,
		ID:       "task",
		Requires: []plugin.Type{plugins.EventPlugin, plugins.InternalPlugin},
		InitFn: func(ic *plugin.InitContext) (any, error) {
			publisher, stop, err := services(ic)
			if err != nil {
				return nil, err
			}
			inner, err := task.NewTaskService(ic.Context, publisher, stop)
			if err != nil {
				return nil, err
			}
			tasks := NewTasks(ic.Context, inner)
			runc.Monitor = starter{ProcessMonitor: runc.Monitor, programs: new(sealed), pipes: &tasks.pipes}
			go reap(ic.Context)
			runtime.GOMAXPROCS(min(runtime.GOMAXPROCS(0), runtime.NumCPU())) // containerd asks for four on any machine
			memory.Pace(ic.Context)                                          // containerd's part of the shim gives memory back twice a minute
			return &both{tasks: tasks, sandbox: newSandbox(tasks, stop)}, nil
		},
	})
	ctdshim.RunShim(ctx, manager.NewShimManager(RuntimeName), func(c *ctdshim.Config) { c.NoReaper = true })
}

// both registers the two services of the shim.
type both struct {
	tasks   *Tasks
	sandbox *sandbox
}

// RegisterTTRPC registers the services with the shim's server.
func (b *both) RegisterTTRPC(server *ttrpc.Server) error {
	if err := b.tasks.RegisterTTRPC(server); err != nil {
		return err
	}
	return b.sandbox.RegisterTTRPC(server)
}

func services(ic *plugin.InitContext) (ctdshim.Publisher, shutdown.Service, error) {
	p, err := ic.GetByID(plugins.EventPlugin, "publisher")
	if err != nil {
		return nil, nil, fmt.Errorf("find publisher: %w", err)
	}
	s, err := ic.GetByID(plugins.InternalPlugin, "shutdown")
	if err != nil {
		return nil, nil, fmt.Errorf("find shutdown service: %w", err)
	}
	return p.(ctdshim.Publisher), s.(shutdown.Service), nil
}
