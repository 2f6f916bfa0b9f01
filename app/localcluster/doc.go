// Package localcluster trains on one machine, with a coordinator in this process and a supervised
// child process for each worker. Start reading at Trainer.
package localcluster
