package shell

import (
	"os/exec"
	"strings"
	"testing"
)

func TestQuotedWordsSurviveBash(t *testing.T) {
	if _, err := exec.LookPath("bash"); err != nil {
		t.Skip("there is no bash")
	}
	for _, text := range []string{"", "plain", "it's", "a  b", "$(id) `id`", "a\nb", "\xff", "!*()", "~", "=x", "é\u202e", `\`, "#"} {
		word := Quote(text)
		got, err := exec.Command("bash", "-c", "printf '[%s]' "+word).Output()
		if err != nil || string(got) != "["+text+"]" || strings.ContainsAny(word, "\n\u202e") {
			t.Errorf("%q is written as %s, and read as %q: %v", text, word, got, err)
		}
	}
}
