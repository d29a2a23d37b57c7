package follower

import "testing"

func FuzzDecodeAuth(f *testing.F) {
	f.Add("eyJ1c2VybmFtZSI6ImEifQ==")
	f.Add("not base64")
	f.Fuzz(func(t *testing.T, text string) {
		if auth := decodeAuth(text); text == "" && auth != nil {
			t.Errorf("no text gives the credentials %v", auth)
		}
	})
}
