// Package trust authenticates the processes of a cluster. It provides a certificate authority (CA)
// derived from the cluster secret, join tokens with fewer rights than the secret, short-lived
// certificates with roles and automatic renewal, and the TLS configurations that verify them. It
// uses only the standard library's cryptography. It must never import another package of the
// module, read files other than the configured certificates, or log a secret. Its clock is a
// parameter.
//
// Start reading at Authority, then Identity (a certificate and its TLS configurations), then Signer
// and Joiner (the exchange of a token for a certificate). DESIGN.md has the rationale.
package trust
