package fake_test

import (
	"context"
	"fmt"

	"github.com/moby/moby/api/types/container"

	"github.com/skep-dev/skep/internal/worker/runtime"
	"github.com/skep-dev/skep/internal/worker/runtime/fake"
)

// A container does what its command spells, here: print a line and end with an exit code.
func Example() {
	ctx := context.Background()
	e := fake.New(fake.Config{Images: []fake.Image{{Ref: "web:1"}}})

	id, _, err := e.Create(ctx, runtime.CreateOptions{
		Name:   "greeter",
		Config: &container.Config{Image: "web:1", Cmd: []string{"print hello; exit 3"}},
	})
	if err != nil {
		fmt.Println(err)
		return
	}
	ended, err := e.Wait(ctx, id, container.WaitConditionNextExit)
	if err != nil {
		fmt.Println(err)
		return
	}
	if err := e.Start(ctx, id); err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println("exit code", (<-ended).ExitCode)

	err = e.Logs(ctx, "greeter", runtime.LogOptions{Stdout: true, Tail: -1}, func(l runtime.LogLine) error {
		fmt.Printf("log: %s", l.Data)
		return nil
	})
	if err != nil {
		fmt.Println(err)
	}

	// Output:
	// exit code 3
	// log: hello
}
