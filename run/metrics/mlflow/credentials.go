package mlflow

import (
	"cmp"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"strings"

	"gopkg.in/ini.v1"

	"mp/internal/bounded"
	"mp/internal/textfile"
)

// Auth holds the credentials from MLFLOW_TRACKING_*. As in MLflow's client, a user name with a
// password takes precedence over a token.
type Auth struct {
	Username, Password, Token string

	File string // MLflow's credentials file, which supplies what the others lack; it is read for each request, and may be missing
}

const maxCredentialsBytes = 64 << 10

// authorize adds the credentials to a request, and returns the advice in case they are rejected. Those in the
// server's URL take precedence.
func (a Auth) authorize(r *http.Request, inURL *url.Userinfo) (advice string) {
	switch {
	case inURL != nil:
		password, _ := inURL.Password()
		r.SetBasicAuth(inURL.Username(), password)
		return "check the user name and password in the URL"
	case a.Username != "" && a.Password != "":
		r.SetBasicAuth(a.Username, a.Password)
		return "check MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD"
	case a.Token != "":
		r.Header.Set("Authorization", "Bearer "+a.Token)
		return "check MLFLOW_TRACKING_TOKEN"
	}

	stored, err := readCredentials(a.File)
	if err != nil { // the server may need no credentials
		return err.Error()
	}
	username := cmp.Or(a.Username, stored.Username)
	password := cmp.Or(a.Password, stored.Password)
	if username == "" || password == "" {
		return "set MLFLOW_TRACKING_TOKEN, or both MLFLOW_TRACKING_USERNAME and MLFLOW_TRACKING_PASSWORD"
	}
	r.SetBasicAuth(username, password)
	return "check " + a.File
}

// readCredentials reads a user name and password as MLflow's client does, with the syntax of Python's configparser.
func readCredentials(path string) (Auth, error) {
	content, err := bounded.ReadFile(path, maxCredentialsBytes)
	if errors.Is(err, fs.ErrNotExist) {
		return Auth{}, nil
	}
	if err != nil {
		return Auth{}, err
	}
	text, err := textfile.Decode(content)
	if err != nil {
		return Auth{}, fmt.Errorf("%s: %w", path, err)
	}

	syntax := ini.LoadOptions{InsensitiveKeys: true, IgnoreInlineComment: true, IgnoreContinuation: true, PreserveSurroundedQuote: true}
	file, err := ini.LoadSources(syntax, []byte(text))
	if err != nil { // which would quote a line, and perhaps the password
		return Auth{}, fmt.Errorf("%s is not an INI file", path)
	}
	read := func(key string) string { return strings.ReplaceAll(file.Section("mlflow").Key(key).Value(), "%%", "%") }
	return Auth{Username: read("mlflow_tracking_username"), Password: read("mlflow_tracking_password")}, nil
}
