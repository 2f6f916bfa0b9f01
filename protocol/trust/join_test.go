package trust

import (
	"bytes"
	"context"
	"crypto/ed25519"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"time"
)

// startSigner starts a coordinator's server that accepts joins.
func startSigner(t *testing.T, c *fakeClock) (*Authority, *testServer) {
	t.Helper()
	a := testAuthority(t, secret, c)
	return a, startServer(t, testIdentity(t, a, Coordinator).ServerConfigWithJoin(Coordinator, Worker), NewSigner(a, nil))
}

func TestEnroll(t *testing.T) {
	now := newFakeClock()
	a, s := startSigner(t, now)
	token, err := ParseToken(a.NewToken(Worker, time.Hour, "").Text())
	if err != nil {
		t.Fatal(err)
	}
	i, err := newJoiner(s, token, now).Enroll(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	if err := <-s.results; err != nil {
		t.Fatal(err)
	}
	if p := i.Principal(); p != (Principal{Worker, "joiner", token.ID, ""}) {
		t.Errorf("got a certificate for %v", p)
	}
	if clientErr, serverErr := s.connect(t, i.WrapDialer(DialTCP, Coordinator)); clientErr != nil || serverErr != nil {
		t.Errorf("got client error %v, server error %v", clientErr, serverErr)
	}
}

func TestCertificateHasTokenName(t *testing.T) {
	now := newFakeClock()
	a, s := startSigner(t, now)
	const name = "Zoë O'Neil. $(x)"
	text := a.NewToken(Worker, time.Hour, name).Text()
	token, err := a.VerifyToken(text)
	if err != nil || token.Holder != name || strings.ContainsAny(text, " '$(") {
		t.Fatalf("%s: holder %q, %v", text, token.Holder, err)
	}
	i, err := newJoiner(s, token, now).Enroll(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	<-s.results
	now.advance(CertLifetime * 3 / 4)
	if err := i.Renew(t.Context()); err != nil {
		t.Fatal(err)
	}
	<-s.results
	if p := i.Principal(); p.String() != `worker "Zoë O'Neil. $(x)" (named token)` || p.Name != "joiner" {
		t.Errorf("after a renewal: %v, named %q", p, p.Name)
	}

	// Earlier versions wrote the same token without the name. The name cannot be replaced.
	earlier, _, _ := strings.Cut(a.NewToken(Worker, time.Hour, name).Text(), ".")
	if token, err := a.VerifyToken(earlier); err != nil || token.Holder != "" {
		t.Errorf("a token of an earlier version: holder %q, %v", token.Holder, err)
	}
	token, err = a.VerifyToken(earlier + ".alice")
	if err == nil {
		t.Error("Verify accepted a changed name")
	}
	if _, err := newJoiner(s, token, now).Enroll(t.Context()); !errors.Is(err, ErrRefused) {
		t.Errorf("joining with a changed name: %v", err)
	}
}

func TestRenewalOutlivesToken(t *testing.T) {
	now := newFakeClock()
	a, s := startSigner(t, now)
	token := a.NewToken(Worker, time.Hour, "")
	i, err := newJoiner(s, token, now).Enroll(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	<-s.results
	for range 5 { // the token has expired by the first renewal
		if due, until := i.RenewalTime().Sub(now.now()), CertLifetime/2; due > until || due < until-time.Hour {
			t.Fatalf("due in %v, want in about %v", due, until)
		}
		now.advance(CertLifetime * 3 / 4)
		before, _ := i.currentCert()
		if err := i.Renew(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := <-s.results; err != nil {
			t.Fatal(err)
		}
		after, _ := i.currentCert()
		if after.Leaf.SerialNumber.Cmp(before.Leaf.SerialNumber) == 0 || i.Principal() != (Principal{Worker, "joiner", token.ID, ""}) {
			t.Fatalf("after renewal: the certificate is unchanged or has the wrong principal %v", i.Principal())
		}
		if clientErr, serverErr := s.connect(t, i.WrapDialer(DialTCP, Coordinator)); clientErr != nil || serverErr != nil {
			t.Fatalf("got client error %v, server error %v", clientErr, serverErr)
		}
	}
	now.advance(2 * CertLifetime)
	if err := i.Renew(t.Context()); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "the token expired") {
		t.Errorf("renewal after expiry: got %v, want a rejection", err)
	}
	<-s.results
	_, err = i.WrapDialer(DialTCP, Coordinator)(t.Context(), s.address)
	if err == nil || !strings.Contains(err.Error(), "this process's certificate expired") {
		t.Errorf("dial with an expired certificate: got %v, want an expiry error", err)
	}
}

// The certificate is already due when Run starts.
func TestRunRenewsWhenDue(t *testing.T) {
	now := newFakeClock()
	a, s := startSigner(t, now)
	i, err := newJoiner(s, a.NewToken(Worker, time.Hour, ""), now).Enroll(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	<-s.results
	now.advance(CertLifetime * 3 / 4)
	before, _ := i.currentCert()
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan struct{})
	go func() { defer close(done); i.Run(ctx, func(err error) { t.Error(err) }) }()
	if err := <-s.results; err != nil {
		t.Error(err)
	}
	for { // wait for Run to store the response
		if after, _ := i.currentCert(); after != before {
			break
		}
	}
	cancel()
	<-done
}

func TestSignerRejectsInvalidTokens(t *testing.T) {
	now := newFakeClock()
	a, s := startSigner(t, now)
	other := testAuthority(t, secret+"!", now)
	good := a.NewToken(Worker, time.Hour, "")
	promoted := good
	promoted.Role = Coordinator
	prolonged := good
	prolonged.Expires = good.Expires.Add(time.Hour)
	guessed := good
	guessed.mac[3] ^= 1
	expired := a.NewToken(Worker, -time.Second, "")
	foreign := other.NewToken(Worker, time.Hour, "")
	for name, c := range map[string]struct {
		token Token
		want  string
	}{
		"changed role":            {promoted, "incomplete or belongs to another cluster"},
		"extended expiry":         {prolonged, "incomplete or belongs to another cluster"},
		"wrong MAC":               {guessed, "incomplete or belongs to another cluster"},
		"an expired token":        {expired, "the token expired at"},
		"another cluster's token": {foreign, "belong to different clusters"},
	} {
		if _, err := newJoiner(s, c.token, now).Enroll(t.Context()); !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("%s got %v, want %q", name, err, c.want)
		}
		<-s.results
	}
	// A worker with a certificate from the same CA impersonates the coordinator.
	fake := startServer(t, testIdentity(t, a, Worker).ServerConfigWithJoin(Worker), NewSigner(a, nil))
	_, err := newJoiner(fake, good, now).Enroll(t.Context())
	if !errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "not coordinator") {
		t.Errorf("worker as coordinator: got %v, want a rejection", err)
	}
}

// dialJoin opens a join connection without sending a request.
func dialJoin(t *testing.T, s *testServer) *tls.Conn {
	t.Helper()
	conn, err := dialTLS(t.Context(), DialTCP, s.address, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{joinProtocol}})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(testTimeout))
	return conn
}

func TestJoinCannotBeReplayed(t *testing.T) {
	now := newFakeClock()
	a, s := startSigner(t, now)
	token := a.NewToken(Worker, time.Hour, "")
	key, err := newCSR()
	if err != nil {
		t.Fatal(err)
	}
	first := dialJoin(t, s)
	q := joinRequest{Request: key, Claim: token.claim()}
	if q.Proof, err = proveToken(token.mac, first.ConnectionState(), key); err != nil {
		t.Fatal(err)
	}
	var ok, again joinResponse
	if err := errors.Join(writeMessage(first, q), readMessage(first, &ok)); err != nil || ok.Certificate == nil {
		t.Fatalf("first request: got %v, %q", err, ok.Refusal)
	}
	second := dialJoin(t, s)
	err = errors.Join(writeMessage(second, q), readMessage(second, &again))
	if err != nil || again.Certificate != nil || !strings.Contains(again.Refusal, "incomplete or belongs to another cluster") {
		t.Errorf("replay on another connection: got %v, %q and %d bytes; want a rejection", err, again.Refusal, len(again.Certificate))
	}
	// A proof for the right connection is not valid for another key.
	stolen, err := newCSR()
	if err != nil {
		t.Fatal(err)
	}
	third := dialJoin(t, s)
	if q.Proof, err = proveToken(token.mac, third.ConnectionState(), key); err != nil {
		t.Fatal(err)
	}
	q.Request = stolen
	again = joinResponse{}
	if err := errors.Join(writeMessage(third, q), readMessage(third, &again)); err != nil || again.Certificate != nil {
		t.Errorf("proof for another request: got %v and %d bytes, want no certificate", err, len(again.Certificate))
	}
}

func TestSignerRejectsMalformedRequests(t *testing.T) {
	now := newFakeClock()
	a, s := startSigner(t, now)
	weak, err := rsa.GenerateKey(rand.Reader, 1024)
	if err != nil {
		t.Skip(err) // weak keys are disabled
	}
	request, err := x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, weak)
	if err != nil {
		t.Fatal(err)
	}
	validCSR, err := newCSR()
	if err != nil {
		t.Fatal(err)
	}
	workerClaim, coordinatorClaim := a.NewToken(Worker, time.Hour, "").claim(), a.NewToken(Coordinator, time.Hour, "").claim()
	for name, text := range map[string]struct{ bytes, want string }{
		"too long":        {"\xff\xff\xff\xff", "exceeds the limit"},
		"no JSON":         {"\x00\x00\x00\x02no", "invalid character"},
		"truncated":       {"\x00\x00\x00\x20{", "unexpected EOF"},
		"no request":      {encodeRequest(joinRequest{Claim: workerClaim}), "is malformed"},
		"weak key":        {encodeRequest(joinRequest{Request: request, Claim: workerClaim}), "not Ed25519"},
		"no proof":        {encodeRequest(joinRequest{Request: validCSR, Claim: coordinatorClaim}), "incomplete or belongs to another cluster"},
		"no token":        {encodeRequest(joinRequest{Request: validCSR}), "needs a token or a certificate"},
		"malformed claim": {encodeRequest(joinRequest{Request: validCSR, Claim: []byte("worker")}), "incompatible version"},
	} {
		conn := dialJoin(t, s)
		io.WriteString(conn, text.bytes)
		conn.CloseWrite()
		if err := <-s.results; err == nil || !strings.Contains(err.Error(), text.want) {
			t.Errorf("%s: got signer error %v, want %q", name, err, text.want)
		}
	}
}

// newCSR returns a certificate signing request for a new key.
func newCSR() ([]byte, error) {
	_, key, err := ed25519.GenerateKey(rand.Reader)
	if err != nil {
		return nil, err
	}
	return x509.CreateCertificateRequest(rand.Reader, &x509.CertificateRequest{}, key)
}

func encodeRequest(q joinRequest) string {
	var b bytes.Buffer
	if err := writeMessage(&b, q); err != nil {
		panic(err)
	}
	return b.String()
}

func TestOnlyCoordinatorsFetchSecret(t *testing.T) {
	now := newFakeClock()
	a, s := startSigner(t, now)
	got, err := newJoiner(s, a.NewToken(Coordinator, time.Hour, ""), now).FetchSecret(t.Context())
	if err != nil || got != secret {
		t.Errorf("a coordinator got %d characters, %v", len(got), err)
	}
	if got, err := newJoiner(s, a.NewToken(Worker, time.Hour, ""), now).FetchSecret(t.Context()); err == nil || got != "" {
		t.Errorf("a worker got %d characters of the secret, %v", len(got), err)
	}
	// A coordinator's certificate cannot be renewed, because the response would include the secret.
	i := testIdentity(t, a, Coordinator)
	cert, _ := i.currentCert()
	j := newJoiner(s, a.NewToken(Coordinator, time.Hour, ""), now)
	if _, _, got, err := j.joinOnce(t.Context(), s.address, cert); !errors.Is(err, ErrRefused) || got != "" {
		t.Errorf("renewal of a coordinator's certificate: got %v, want a rejection", err)
	}
}

func TestJoinRateLimit(t *testing.T) {
	now := newFakeClock()
	l := NewLimiter(joinBurst, joinPerSecond, now.now)
	count := func(host string) (n int) {
		for range 10 * joinBurst {
			if l.Allow(host) {
				n++
			}
		}
		return n
	}
	if n := count("a"); n != joinBurst {
		t.Errorf("got a burst of %d, want %d", n, joinBurst)
	}
	if n := count("b"); n != joinBurst {
		t.Errorf("another address: got a burst of %d, want %d", n, joinBurst)
	}
	now.advance(time.Second)
	if n := count("a"); n != joinPerSecond {
		t.Errorf("got %d after one second, want %d", n, joinPerSecond)
	}
	now.advance(-time.Hour) // setting the clock back adds no tokens
	if n := count("a"); n != 0 {
		t.Errorf("got %d after the clock was set back, want 0", n)
	}
	now.advance(2 * time.Hour)
	for i := range 3 * maxHosts {
		l.Allow(fmt.Sprint(i))
	}
	if len(l.hosts) > maxHosts+1 {
		t.Errorf("got %d buckets, want at most %d", len(l.hosts), maxHosts)
	}
}

func TestRateLimitedJoinIsRetried(t *testing.T) {
	now := newFakeClock()
	a := testAuthority(t, secret, now)
	signer := NewSigner(a, nil)
	s := startServer(t, testIdentity(t, a, Coordinator).ServerConfigWithJoin(Worker), signer)
	for signer.limiter.Allow("127.0.0.1") {
	}
	ctx, cancel := context.WithCancel(t.Context())
	j := newJoiner(s, a.NewToken(Worker, time.Hour, ""), now)
	rejections := 0
	j.OnError = func(err error) {
		rejections++
		if errors.Is(err, ErrRefused) || !strings.Contains(err.Error(), "too many join requests") {
			t.Errorf("got %v, want a temporary error", err)
		}
		now.advance(time.Second)
	}
	if _, err := j.Enroll(ctx); err != nil { // the retry is within the limit
		t.Error(err)
	}
	if rejections != 1 {
		t.Errorf("got %d rejections, want 1", rejections)
	}
	cancel()
}

func TestTokens(t *testing.T) {
	now := newFakeClock()
	a := testAuthority(t, secret, now)
	for _, r := range Roles() {
		want := a.NewToken(r, time.Hour, "")
		got, err := ParseToken(want.Text())
		if err != nil || got != want {
			t.Errorf("%s: got %v, %v", r, got, err)
		}
	}
	token := a.NewToken(Worker, time.Hour, "")
	text := token.Text()
	for name, bad := range map[string]string{
		"half": text[:len(text)/2], "empty": "", "no prefix": text[4:], "not base64": tokenPrefix + "!!!!", "longer": text + "AAAA",
		"unknown role": tokenPrefix + base64.RawURLEncoding.EncodeToString(append([]byte{9}, make([]byte, claimSize-1+sha256.Size+16)...)),
	} {
		if _, err := ParseToken(bad); !errors.Is(err, ErrToken) || len(bad) > 4 && strings.Contains(err.Error(), bad) {
			t.Errorf("%s: got %v, want ErrToken without the text", name, err)
		}
	}
	body := strings.TrimPrefix(text, tokenPrefix)
	for _, formatted := range []string{fmt.Sprint(token), fmt.Sprintf("%+v %#v", token, token), fmt.Sprintf("%v %#v", a, a)} {
		if strings.Contains(formatted, secret) || strings.Contains(formatted, body[len(body)-20:]) ||
			strings.Contains(formatted, fmt.Sprint(token.mac)) {
			t.Errorf("%q reveals a secret", formatted)
		}
	}
}

// Key derivation takes 200,000 iterations, and every version must derive the same key. The expected
// value is from Python:
//
//	master = hashlib.pbkdf2_hmac("sha256", secret, b"mp cluster 1", 200_000)
//	hmac.new(master, b"join tokens\x01", hashlib.sha256).hexdigest()
func TestKeyDerivationMatchesReference(t *testing.T) {
	const want = "dd2c4a1f991a22b67fd8f360f5324e257daa74367c907d50e6a9fbf17a874242"
	if got := hex.EncodeToString(testAuthority(t, secret, newFakeClock()).tokenKey); got != want {
		t.Errorf("got token key %s, want %s", got, want)
	}
}

func TestNamesAreSanitized(t *testing.T) {
	for name, want := range map[string]string{
		"node-7/cuda:1": "node-7_cuda:1", "": "unnamed", "a\nb": "a_b", "../../etc": ".._.._etc",
		strings.Repeat("x", 1000): strings.Repeat("x", maxNameLength),
	} {
		got := Principal{Role: Worker, Name: name}.sanitized()
		if got.Name != want {
			t.Errorf("%q: got %q, want %q", name, got.Name, want)
		}
	}
}
