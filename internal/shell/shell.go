// Package shell quotes the words of commands that mp suggests. It imports nothing of this program.
package shell

import "strings"

// Quote returns word so that a POSIX shell reads it as one literal word.
func Quote(word string) string {
	if word != "" && !strings.ContainsAny(word, " \t\n'\"\\$&|;<>()*?[]#~`!{}") {
		return word
	}
	return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
}
