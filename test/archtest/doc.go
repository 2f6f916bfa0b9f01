// Package archtest checks the module's source against the architecture rules: which package may
// import which, which may call C, and which may read the command line, environment and signals. The
// rules are in layers.go and rules.go, and no package imports this one.
package archtest
