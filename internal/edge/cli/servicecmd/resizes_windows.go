package servicecmd

import "time"

// resizes reports when the size of the terminal may have changed, until stop is called. Windows has no signal for that.
func resizes() (changes <-chan time.Time, stop func()) {
	t := time.NewTicker(250 * time.Millisecond)
	return t.C, t.Stop
}
