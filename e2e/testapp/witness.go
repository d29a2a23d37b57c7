package main

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"path/filepath"
	"time"
)

// witness reports this container to a test over a Unix socket, and stays connected for as long as it runs. So the
// test knows what runs without asking the swarm, and whatever happens to the network. It sends one line of JSON, and
// "done" when a job has finished its work. The test acknowledges with a byte; an 'x' makes the container fail.
//
// The environment configures it:
//
//	SERVICE, NODE, VERSION  reported as they are
//	DATA                    the directory of a volume, whose id is reported
//	BROKEN                  "exit" fails at once; "unhealthy" never listens
//	WORK                    how long a job works; without it, the container serves HTTP on port 80
//
// Like most servers, it exits with 0 on SIGTERM, even in the middle of a job.
func witness(ctx context.Context, socket string) error {
	volume, err := volumeID(os.Getenv("DATA"))
	if err != nil {
		return err
	}
	conn, err := net.Dial("unix", socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	hello := map[string]string{"service": os.Getenv("SERVICE"), "node": os.Getenv("NODE"), "version": os.Getenv("VERSION"), "volume": volume}
	if err := json.NewEncoder(conn).Encode(hello); err != nil {
		return err
	}
	order := make([]byte, 1)
	if _, err := conn.Read(order); err != nil {
		return fmt.Errorf("wait for the test's acknowledgement: %w", err)
	}
	go func() {
		for {
			if _, err := conn.Read(order); err != nil {
				return
			}
			if order[0] == 'x' {
				os.Exit(1)
			}
		}
	}()
	switch {
	case os.Getenv("BROKEN") == "exit":
		return errors.New("this version is broken")
	case os.Getenv("BROKEN") == "unhealthy":
		<-ctx.Done()
		return nil
	case os.Getenv("WORK") != "":
		return work(ctx, conn, os.Getenv("WORK"))
	}
	err = serve(ctx, ":80", "0s")
	if volume != "" {
		time.Sleep(2 * time.Second) // a database takes time to shut down, and a successor must wait for that
	}
	return err
}

func work(ctx context.Context, test net.Conn, duration string) error {
	length, err := time.ParseDuration(duration)
	if err != nil {
		return err
	}
	select {
	case <-ctx.Done():
	case <-time.After(length):
		_, err = fmt.Fprintln(test, "done")
	}
	return err
}

// volumeID returns the id in a volume, and gives an empty volume one. Without a directory it returns "".
func volumeID(dir string) (string, error) {
	if dir == "" {
		return "", nil
	}
	// A link gets its content in one step, so a kill or a full disk leaves no partial id.
	path := filepath.Join(dir, "id")
	id, err := os.Readlink(path)
	if errors.Is(err, fs.ErrNotExist) {
		id = rand.Text()
		err = os.Symlink(id, path)
	}
	return id, err
}
