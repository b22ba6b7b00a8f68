// Package redact hides secrets in user input before a message quotes that input.
//
// It recognizes secrets by text patterns, and not by the setting that holds them. That is because an error usually quotes a
// secret when the user has put it in the wrong place: after a flag that lost its value, in a YAML key without a space after the
// colon, or in an address.
package redact

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Hidden is shown in place of a secret.
const Hidden = "********"

// secretName matches the end of the name of every secret setting, and of secret fields in key files and connection strings.
const secretName = `(?i:secret[-_]?(?:access[-_]?)?key|client[-_]?secret|password|account[-_]?key|connection[-_]?string|service[-_]account|` +
	`SharedAccessSignature|private_key)`

// The first group of each pattern is the secret.
var patterns = []*regexp.Regexp{
	regexp.MustCompile(`(?s)` + secretName + `"?\s*[=:]\s*(.+)`),
	regexp.MustCompile(`(?s)^\p{Pd}\S*` + secretName + `\s+(.+)`),
	regexp.MustCompile(`(?s)PRIVATE KEY-----(.+)`),
	regexp.MustCompile(`://([^,]*)@`),
	// A password may hold a comma, which otherwise separates addresses.
	regexp.MustCompile(`://([^,/@:]*:[^/@\s]*,[^/@\s]*)@`),
	regexp.MustCompile(`(?:^|=)([\w.-]+:/?[^/\s,][^\s,]*)@`),
	regexp.MustCompile(`://[^,?]*\?([^,]+)`),
	// A signature may follow a comma in the query string, or be in an address without a scheme.
	regexp.MustCompile(`(?i)[?&][\w-]*sig(?:nature)?=([^&,\s]+)`),
}

// secretFlag matches a flag that takes a secret, where the secret follows as the next argument.
var secretFlag = regexp.MustCompile(`^(?:\p{Pd}|storage\.)\S*` + secretName + `[=:]?$`)

// Value hides the secrets in one value or argument.
func Value(text string) string {
	for _, pattern := range patterns {
		// Replace from the end, so that earlier positions stay valid.
		for _, at := range slices.Backward(pattern.FindAllStringSubmatchIndex(text, -1)) {
			text = text[:at[2]] + Hidden + text[at[3]:]
		}
	}
	return text
}

// Args returns a command line with its secrets hidden.
func Args(args []string) []string {
	shown := make([]string, len(args))
	for i, arg := range args {
		shown[i] = Value(arg)
		if followsSecretFlag(args, i) {
			shown[i] = Hidden
		}
	}
	return shown
}

func followsSecretFlag(args []string, i int) bool {
	if i == 0 || !secretFlag.MatchString(args[i-1]) {
		return false
	}
	// If the previous argument ends in "=" and this argument is a flag, the secret is empty. The flag is then not the secret's
	// value.
	return !strings.HasSuffix(args[i-1], "=") || !strings.HasPrefix(args[i], "-")
}

// Message hides the secrets of a command line wherever an error message repeats them.
func Message(message string, args []string) string {
	afterSecret := false
	for i, arg := range args {
		secrets := secretsIn(arg)
		if followsSecretFlag(args, i) {
			secrets = []string{arg}
		}
		for _, secret := range secrets {
			quoted := strconv.Quote(secret)
			message = hideWord(hideWord(message, secret), quoted[1:len(quoted)-1])
		}
		if afterSecret {
			// This argument follows a secret. It is probably the rest of a secret with spaces, which the shell has split.
			message = strings.ReplaceAll(message, "unexpected argument "+strconv.Quote(arg), "unexpected argument after a secret: put the secret in quotes")
		}
		afterSecret = len(secrets) > 0 || afterSecret && !strings.HasPrefix(arg, "-")
	}
	return message
}

func secretsIn(text string) []string {
	var secrets []string
	for _, pattern := range patterns {
		for _, match := range pattern.FindAllStringSubmatch(text, -1) {
			secrets = append(secrets, match[1])
			// Package flag cuts an unknown flag at its first equals sign, so also hide the secret without its base64 padding.
			if unpadded := strings.TrimRight(match[1], "="); unpadded != match[1] {
				secrets = append(secrets, unpadded)
			}
		}
	}
	return secrets
}

// hideWord hides each occurrence of a secret in a message. A short secret is not hidden where it is part of a longer word, so
// that a secret such as "key" does not garble the names of settings.
func hideWord(message, secret string) string {
	if strings.TrimSpace(secret) == "" {
		return message
	}
	var shown strings.Builder
	for {
		before, after, found := strings.Cut(message, secret)
		shown.WriteString(before)
		if !found {
			return shown.String()
		}
		previous, _ := utf8.DecodeLastRuneInString(shown.String())
		next, _ := utf8.DecodeRuneInString(after)
		if len(secret) < shortSecretBytes && (inWord(previous) || inWord(next)) {
			shown.WriteString(secret)
		} else {
			shown.WriteString(Hidden)
		}
		message = after
	}
}

// A secret of at least this length is not part of another word by chance, so it is hidden everywhere.
const shortSecretBytes = 12

func inWord(r rune) bool {
	return unicode.IsLetter(r) || unicode.IsDigit(r) || strings.ContainsRune("-_.", r)
}
