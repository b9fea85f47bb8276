package coord

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strings"
	"time"

	grpccredentials "google.golang.org/grpc/credentials"
	"google.golang.org/grpc/credentials/insecure"
)

// credentials are immutable, and are replaced only when a file has changed.
type credentials struct {
	files     [4]string // The contents of Config.files.
	transport grpccredentials.TransportCredentials
	token     string
}

func (c *Config) files() [4]*string {
	return [4]*string{&c.CAFile, &c.CertFile, &c.KeyFile, &c.TokenFile}
}

func (c *Client) initCredentials() (err error) {
	config := &c.config
	config.KeyFile = cmp.Or(config.KeyFile, config.CertFile)
	if config.CAFile == "" && config.KeyFile != "" {
		return errors.New("a certificate needs TLS: set CAFile or COORD_CA")
	}
	if config.CAFile == "" && config.Token+config.TokenFile != "" {
		c.log(slog.LevelWarn, "the token is sent in clear text: set CAFile or COORD_CA")
	}
	if config.CertFile == "" && config.KeyFile != "" {
		return errors.New("the key lacks its certificate: set CertFile or COORD_CERT")
	}
	for _, path := range config.files() {
		if *path != "" && err == nil {
			*path, err = filepath.Abs(*path) // The process may change its directory.
		}
	}
	return cmp.Or(err, c.loadCredentials())
}

func (c *Client) loadCredentials() error {
	next := &credentials{transport: insecure.NewCredentials()}
	for i, path := range c.config.files() {
		if *path != "" {
			content, err := os.ReadFile(*path)
			if next.files[i] = strings.TrimSpace(string(content)); err != nil || next.files[i] == "" {
				return cmp.Or(err, fmt.Errorf("%s is empty", *path))
			}
		}
	}
	if last := c.credentials.Load(); last != nil && last.files == next.files {
		return nil
	}
	ca, cert, key := next.files[0], next.files[1], next.files[2]
	next.token = cmp.Or(next.files[3], strings.TrimSpace(c.config.Token))
	if strings.ContainsFunc(next.token, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return errors.New("a token is one word of ASCII, as printed by `coordctl token`")
	}
	if ca != "" {
		config := &tls.Config{RootCAs: x509.NewCertPool()}
		if !config.RootCAs.AppendCertsFromPEM([]byte(ca)) {
			return fmt.Errorf("%s has no certificate in PEM", c.config.CAFile)
		}
		if cert != "" {
			pair, err := tls.X509KeyPair([]byte(cert), []byte(key))
			if err != nil {
				return fmt.Errorf("%s with the key in %s: %w", c.config.CertFile, c.config.KeyFile, err)
			}
			config.Certificates = []tls.Certificate{pair}
		}
		next.transport = grpccredentials.NewTLS(config)
	}
	c.credentials.Store(next)
	return nil
}

// renewCredentials does all later reading, so that a hung disk blocks nothing else.
func (c *Client) renewCredentials() {
	for failed := false; ; {
		done := make(chan struct{})
		select {
		case c.reloads <- done:
		case <-time.After(5 * time.Second):
		case <-c.alive.Done():
			return
		}
		err := c.loadCredentials()
		if err != nil && !failed {
			c.log(slog.LevelWarn, "keeping the previous credentials", "error", err)
		}
		failed = err != nil
		close(done)
	}
}

// currentCredentials waits only briefly for the files, because a lease may be at risk.
func (c *Client) currentCredentials() *credentials {
	timeout := time.After(50 * time.Millisecond)
	select {
	case done := <-c.reloads:
		select {
		case <-done:
		case <-timeout:
		}
	case <-timeout:
	}
	return c.credentials.Load()
}
