package cli

import (
	"fmt"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"mp/internal/bounded"
	"mp/protocol/client"
	"mp/run/job"
)

// TokenHelp is the usage text of --token for processes that join a cluster.
const TokenHelp = "join token or cluster secret; a coordinator prints a token at startup, and mp token creates more; default: none"

// AddCredentialFlags adds the token and TLS flags with which a process authenticates. tokenHelp is the
// usage text of --token.
func AddCredentialFlags(f *client.Credentials, flags *pflag.FlagSet, tokenHelp string) {
	AddTokenFlags(&f.Token, flags, tokenHelp)
	flags.StringVar(&f.TLS, "tls", client.TLSAuto,
		"mutual TLS: auto, on or off; auto enables it for remote addresses, with a join token, or with --tls-cert")
	flags.StringVar(&f.Files.CA, "tls-ca", "",
		"certificate of your own CA, instead of a token; the certificates it issues must contain spiffe://DOMAIN/ROLE/NAME (see SECURITY.md); default: none")
	flags.StringVar(&f.Files.Cert, "tls-cert", "",
		"this process's certificate, issued by your CA; reloaded when the file changes; default: none")
	flags.StringVar(&f.Files.Key, "tls-key", "", "private key for --tls-cert; default: none")
}

// tokenFileFlag names a file with the value of --token. It exists because other users can read a
// process's command line.
const tokenFileFlag = "token-file"

// AddTokenFlags adds --token and --token-file. Env.ApplyEnvVars reads the file into token.
func AddTokenFlags(token *string, flags *pflag.FlagSet, help string) {
	flags.StringVar(token, "token", "", help)
	flags.String(tokenFileFlag, "", "read --token from the first line of this file; this keeps it out of the process list; default: none")
}

// readTokenFile sets --token from --token-file, if that is set.
func readTokenFile(c *cobra.Command) error {
	file := c.Flags().Lookup(tokenFileFlag)
	if file == nil || file.Value.String() == "" {
		return nil
	}
	path := file.Value.String()
	if c.Flags().Lookup("token").Value.String() != "" {
		return fmt.Errorf("%w: --token (or MP_TOKEN) and --token-file %s cannot be used together", job.ErrConfig, path)
	}

	token, err := readToken(path)
	if err != nil {
		return err
	}
	return c.Flags().Set("token", token)
}

// readToken returns the first line of a --token-file.
func readToken(path string) (string, error) {
	text, err := bounded.ReadFile(path, 1<<20)
	if err != nil {
		return "", fmt.Errorf("%w: read --token-file: %w", job.ErrConfig, err)
	}
	line, _, _ := strings.Cut(string(text), "\n")
	if line = strings.TrimSpace(line); line == "" {
		return "", fmt.Errorf("%w: --token-file %s: the first line is empty", job.ErrConfig, path)
	}
	return line, nil
}

// LookupToken returns the token that MP_TOKEN or MP_TOKEN_FILE provides, or "". It is for commands without --token.
func (e *Env) LookupToken() string {
	if token, _ := e.Lookup(EnvVarName("token")); token != "" {
		return strings.TrimRight(token, "\r\n")
	}
	path, _ := e.Lookup(EnvVarName(tokenFileFlag))
	token, _ := readToken(path) // the file may be the secret that a restore is about to write
	return token
}
