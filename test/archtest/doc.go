// Package archtest tests the architecture rules on the module's source: which package may import which, which may call C,
// and which may read the command line, environment and signals. It owns the table of rules, in rules.go, and nothing
// imports it. Start reading at packageRules.
package archtest
