// Package shell writes the commands that messages advise, so that they can be pasted into bash or zsh.
package shell

import (
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Quote returns a word that the shell turns into exactly the given text. The word is printable and has one line.
func Quote(text string) string {
	special := func(r rune) bool {
		return r >= utf8.RuneSelf || !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("-_./:,@%+=", r)
	}
	// Split must not take a name for the end of its command.
	ends := slices.Contains(prose, text) || strings.TrimRight(text, punctuation) != text
	if text != "" && text[0] != '=' && !ends && !strings.ContainsFunc(text, special) {
		return text
	}
	hidden := func(r rune) bool { return r == utf8.RuneError || !unicode.IsPrint(r) }
	// Pages and tables collapse runs of spaces.
	if !strings.ContainsFunc(text, hidden) && !strings.Contains(text, "  ") {
		return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'"
	}
	var word strings.Builder
	for _, b := range []byte(text) {
		if special(rune(b)) {
			fmt.Fprintf(&word, `\x%02x`, b)
		} else {
			word.WriteByte(b)
		}
	}
	return "$'" + word.String() + "'"
}
