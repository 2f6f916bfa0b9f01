package runfiles

import (
	"cmp"
	"maps"
	"strings"
	"time"

	"mp/coordinator/files"
	"mp/coordinator/membership"
)

// This file holds what the mirror knows about the files on this node's disk.

// replica is the result of comparing a local file with a recorded version.
type replica struct {
	sha256 string      // of the recorded version
	intact bool        // the file matched
	stamp  files.Stamp // of the file at that time
	hashed time.Time
}

// isDamagedAt reports whether the file was recently found damaged, and still has the same stamp.
func (r replica) isDamagedAt(stamp files.Stamp) bool {
	return !r.intact && r.stamp == stamp && time.Since(r.hashed) < maxRetryInterval
}

// fetchFailure describes the failed attempts to get one version of a file.
type fetchFailure struct {
	sha256         string
	count          int
	since, retryAt time.Time
	lost           bool // the loss was reported
}

// The pause between attempts to get a file grows with the time for which it has been missing.
const (
	retryInterval    = time.Second
	maxRetryInterval = 5 * time.Minute
)

// replicaOf returns what is known about the local replica of f, or the zero value.
func (m *mirror) replicaOf(directory string, f membership.FileState) replica {
	m.mu.Lock()
	defer m.mu.Unlock()
	if r := m.replicas[files.Key(directory, f.Path)]; r.sha256 == f.SHA256 {
		return r
	}
	return replica{}
}

// has reports whether the local replica of f was verified, and has not changed since.
func (m *mirror) has(directory string, f membership.FileState) bool {
	r := m.replicaOf(directory, f)
	return r.intact && r.stamp != files.Stamp{} && r.stamp == m.svc.files.Stamp(directory, f.Path)
}

// maxHashBeforeSend is the size in bytes above which hashing a file could exceed a receiver's idle timeout.
const maxHashBeforeSend = 64 << 20

// isPlausible reports whether a large replica that was never hashed is long enough to be sent.
func (m *mirror) isPlausible(directory string, f membership.FileState) bool {
	return f.Size > maxHashBeforeSend && m.replicaOf(directory, f) == replica{} && m.svc.hasFileOfMinSize(directory, f)
}

// markPresent remembers that this node has just stored or hashed f.
func (m *mirror) markPresent(directory string, f membership.FileState) {
	m.remember(directory, f, m.svc.files.Stamp(directory, f.Path), true)
}

// remember stores the result of comparing the local file, as of stamp, with f.
func (m *mirror) remember(directory string, f membership.FileState, stamp files.Stamp, intact bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := files.Key(directory, f.Path)
	m.replicas[key] = replica{sha256: f.SHA256, intact: intact, stamp: stamp, hashed: time.Now()}
	if intact {
		delete(m.failures, key)
	}
}

// forget drops what is known about a local file, so that it is verified or fetched again.
func (m *mirror) forget(directory, path string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.replicas, files.Key(directory, path))
	m.retrySoonLocked(files.Key(directory, path))
}

// requestRepair has a file repaired soon that a caller needs, and that failed verifyLocal.
func (m *mirror) requestRepair(directory string, f membership.FileState) {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := files.Key(directory, f.Path)
	if m.replicas[key].intact {
		delete(m.replicas, key)
	}
	m.retrySoonLocked(key)
}

func (m *mirror) retrySoonLocked(key string) {
	if failure, ok := m.failures[key]; ok {
		failure.retryAt = time.Time{}
		m.failures[key] = failure
	}
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

// forgetRun is forget for all files of a run directory.
func (m *mirror) forgetRun(directory string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	maps.DeleteFunc(m.replicas, func(key string, _ replica) bool { return strings.HasPrefix(key, directory+"/") })
	maps.DeleteFunc(m.failures, func(key string, _ fetchFailure) bool { return strings.HasPrefix(key, directory+"/") })
}

// failureOf returns the failed attempts to get a file, or the zero value.
func (m *mirror) failureOf(w missingFile) fetchFailure {
	m.mu.Lock()
	defer m.mu.Unlock()
	if failure := m.failures[files.Key(w.directory, w.file.Path)]; failure.sha256 == w.file.SHA256 {
		return failure
	}
	return fetchFailure{}
}

// missingFor returns the time since the first failed attempt to get a file.
func (m *mirror) missingFor(w missingFile) time.Duration {
	return time.Since(cmp.Or(m.failureOf(w).since, time.Now()))
}

// scheduleRetry delays the next attempt to get a file, and returns the number of failed ones.
func (m *mirror) scheduleRetry(w missingFile) int {
	failure := m.failureOf(w)
	now := time.Now()
	failure.sha256 = w.file.SHA256
	failure.since = cmp.Or(failure.since, now)
	failure.count++
	failure.retryAt = now.Add(min(max(retryInterval, now.Sub(failure.since)/10), maxRetryInterval))
	m.mu.Lock()
	defer m.mu.Unlock()
	key := files.Key(w.directory, w.file.Path)
	if !m.replicas[key].intact || m.replicas[key].sha256 != w.file.SHA256 {
		m.failures[key] = failure
	}
	return failure.count
}

// markLost marks a missing file as lost, and reports whether that is new.
func (m *mirror) markLost(w missingFile) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	key := files.Key(w.directory, w.file.Path)
	failure, isMissing := m.failures[key]
	if !isMissing || failure.lost {
		return false
	}
	failure.lost = true
	m.failures[key] = failure
	return true
}
