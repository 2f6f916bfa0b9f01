package kubetest

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"
	"k8s.io/client-go/kubernetes"
)

// containerForPod builds the container specification for a pod and creates its volumes under
// Config.Root.
func containerForPod(ctx context.Context, api kubernetes.Interface, pod *corev1.Pod, ip string, c Config) (container, error) {
	k := pod.Spec.Containers[0]
	if len(pod.Spec.Containers) > 1 || len(pod.Spec.InitContainers) > 0 || len(k.Command) > 0 {
		return container{}, fmt.Errorf("pod %s: only a single container with the image's entrypoint is supported", pod.Name)
	}
	d := container{Image: c.Images[k.Image], Hostname: pod.Name, Args: []string{c.Program}}
	if d.Image == "" {
		return container{}, fmt.Errorf("pod %s: unknown image %s", pod.Name, k.Image)
	}
	if wantsGPU(pod) {
		if err := c.GPUs.attach(&d); err != nil {
			return container{}, err
		}
	}
	if pod.Spec.Hostname != "" {
		d.Hostname = pod.Spec.Hostname
	}
	if s := pod.Spec.SecurityContext; s != nil && s.RunAsUser != nil {
		d.User = int(*s.RunAsUser)
	}
	values := map[string]string{}
	for _, e := range k.Env {
		value, err := resolveEnvVar(ctx, api, pod, ip, e)
		if err != nil {
			return container{}, err
		}
		values[e.Name] = expandVars(value, values)
		d.Env = append(d.Env, e.Name+"="+values[e.Name])
	}
	d.Env = append(d.Env, "PATH=/usr/bin", "HOSTNAME="+d.Hostname)
	// Pods share this machine's cores, so more workers may be slower. Disable standby, because the
	// tests count workers.
	d.Env = append(d.Env, "MP_STANDBY_AFTER=0")
	if timeout := os.Getenv("MP_FAIL_AFTER"); timeout != "" { // for an overloaded machine
		d.Env = append(d.Env, "MP_FAIL_AFTER="+timeout)
	}
	for _, a := range k.Args {
		d.Args = append(d.Args, expandVars(a, values))
	}
	dir := filepath.Join(c.Root, "pods", string(pod.UID))
	volumeDirs := map[string]string{}
	for _, v := range pod.Spec.Volumes {
		path, err := createVolume(ctx, api, pod.Namespace, v, dir, c.Root)
		if err != nil {
			return container{}, fmt.Errorf("pod %s: volume %s: %w", pod.Name, v.Name, err)
		}
		if !strings.HasPrefix(path, c.Root) { // a hostPath volume keeps its owner
			volumeDirs[v.Name] = path
			continue
		}
		if err := os.Chown(path, d.User, d.User); err != nil {
			return container{}, err
		}
		volumeDirs[v.Name] = path
	}
	for _, m := range k.VolumeMounts {
		d.Mounts = append(d.Mounts, mount{Source: volumeDirs[m.Name], Target: m.MountPath, ReadOnly: m.ReadOnly})
	}
	d.Mounts = append(d.Mounts, mount{Source: filepath.Join(c.Root, resolvFile), Target: "/etc/resolv.conf", ReadOnly: true})
	d.Scratch = filepath.Join(dir, "root")
	return d, os.MkdirAll(d.Scratch, 0o755)
}

// resolveEnvVar returns the value of a pod's environment variable.
func resolveEnvVar(ctx context.Context, api kubernetes.Interface, pod *corev1.Pod, ip string, e corev1.EnvVar) (string, error) {
	from := e.ValueFrom
	switch {
	case from == nil:
		return e.Value, nil
	case from.SecretKeyRef != nil:
		s, err := api.CoreV1().Secrets(pod.Namespace).Get(ctx, from.SecretKeyRef.Name, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		return string(s.Data[from.SecretKeyRef.Key]), nil
	case from.ConfigMapKeyRef != nil:
		m, err := api.CoreV1().ConfigMaps(pod.Namespace).Get(ctx, from.ConfigMapKeyRef.Name, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		return m.Data[from.ConfigMapKeyRef.Key], nil
	case from.FieldRef != nil:
		path := from.FieldRef.FieldPath
		field, rest, keyed := strings.Cut(path, "['")
		key := strings.TrimSuffix(rest, "']")
		switch {
		case path == "status.podIP":
			return ip, nil
		case path == "metadata.name":
			return pod.Name, nil
		case path == "metadata.namespace":
			return pod.Namespace, nil
		case keyed && field == "metadata.labels":
			return pod.Labels[key], nil
		case keyed && field == "metadata.annotations":
			return pod.Annotations[key], nil
		}
	}
	return "", fmt.Errorf("pod %s: variable %s has an unsupported source", pod.Name, e.Name)
}

// expandVars replaces each $(NAME) in text with the value of an earlier variable.
func expandVars(text string, values map[string]string) string {
	for name, value := range values {
		text = strings.ReplaceAll(text, "$("+name+")", value)
	}
	return text
}

// createVolume creates the directory of a volume and returns its path.
func createVolume(ctx context.Context, api kubernetes.Interface, namespace string, v corev1.Volume, dir, root string) (string, error) {
	path := filepath.Join(dir, "volumes", v.Name)
	switch {
	case v.EmptyDir != nil: // uses the default path
	case v.PersistentVolumeClaim != nil:
		claim, err := api.CoreV1().PersistentVolumeClaims(namespace).Get(ctx, v.PersistentVolumeClaim.ClaimName, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		path = filepath.Join(root, "claims", namespace, claim.Name+string(claim.UID))
		if class := claim.Spec.StorageClassName; class != nil && *class == "" && claim.Status.Phase != corev1.ClaimBound {
			return "", fmt.Errorf("claim %s is not bound yet", claim.Name)
		}
		if claim.Spec.VolumeName != "" {
			volume, err := api.CoreV1().PersistentVolumes().Get(ctx, claim.Spec.VolumeName, metav1.GetOptions{})
			if err != nil {
				return "", err
			}
			if volume.Spec.HostPath != nil {
				return volume.Spec.HostPath.Path, nil
			}
		}
	case v.ConfigMap != nil:
		m, err := api.CoreV1().ConfigMaps(namespace).Get(ctx, v.ConfigMap.Name, metav1.GetOptions{})
		if err != nil {
			return "", err
		}
		for name, content := range m.Data {
			if err := os.MkdirAll(path, 0o755); err != nil {
				return "", err
			}
			if err := os.WriteFile(filepath.Join(path, name), []byte(content), 0o644); err != nil {
				return "", err
			}
		}
	default:
		return "", fmt.Errorf("unsupported volume type")
	}
	return path, os.MkdirAll(path, 0o777)
}
