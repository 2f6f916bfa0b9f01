# A cluster on one machine, a worker for each GPU. Another worker may start, and any may die, at any time.
#
#   export MP_TOKEN=$(openssl rand -hex 32) MP_DATA=/srv/miniplaces MP_IMAGE=mp:gpu
#   docker compose -f deploy/compose.yaml --profile gpus up -d          all GPUs; or gpu1, gpu2, gpu4, gpu8, cpu
#   docker compose -f deploy/compose.yaml exec coordinator /usr/bin/mp submit --model scenenet
#   docker compose -f deploy/compose.yaml exec coordinator /usr/bin/mp jobs
#
# If the image is missing, it is built: with CUDA if MP_IMAGE is set, and otherwise as mp:cpu, which serves only the cpu profile.
# The web page is https://127.0.0.1:7080. With MP_EXPECT_WORKERS=4 a job waits for four workers, 30 s at most, and its batches are split for them.
name: mp

x-mp: &mp
  image: ${MP_IMAGE:-mp:cpu}
  init: false # mp is process 1 and takes its own signals
  restart: on-failure:20
  stop_grace_period: 60s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  tmpfs: ["/tmp:mode=1777"]

x-secret: &secret # for coordinators: whoever has it is one
  MP_TOKEN: ${MP_TOKEN:?a secret of your own, such as openssl rand -hex 32}

x-token: &token
  MP_TOKEN_FILE: /var/lib/mp/worker
  XDG_CACHE_HOME: /var/cache/mp # packs of images that lie in a folder without any

x-worker: &worker
  <<: *mp
  command: [worker, "--coordinator=coordinator:7070", --data=/data, --scratch=/scratch]
  depends_on:
    coordinator: {condition: service_started}
    tokens: {condition: service_completed_successfully}
  shm_size: 8gb # a limit, not a reservation; NCCL needs it in worker-all
  volumes:
    - ${MP_DATA:-/srv/miniplaces}:/data:ro
    - /scratch
    - packs:/var/cache/mp # made once, by the first worker
    - tokens:/var/lib/mp:ro

x-gpu: &gpu
  <<: *worker
  deploy:
    resources:
      reservations:
        devices:
          - {driver: nvidia, count: all, capabilities: [gpu]}

services:
  coordinator:
    <<: *mp
    build: # for all services: concurrent builds of one tag collide
      context: ..
      dockerfile: deploy/Dockerfile
      args: {GPU: "${MP_IMAGE:+1}"}
    command:
      - coordinator
      - --listen=0.0.0.0:7070
      - --advertise=coordinator:7070
      - --data-dir=/var/lib/mp/coordinator
      - --runs=/var/lib/mp/runs
      - --http=0.0.0.0:7080 # in TLS; it asks for MP_TOKEN
    environment:
      <<: *secret
      MP_COORDINATOR: coordinator:7070 # for exec
      MP_EXPECT_WORKERS: ${MP_EXPECT_WORKERS:-0}
    ports: ["127.0.0.1:7070:7070", "127.0.0.1:7080:7080"]
    volumes: ["state:/var/lib/mp"]

  tokens: # makes a join token of the secret for the workers, and ends
    <<: *mp
    command: [deploy, secrets, --worker-token=/var/lib/mp/worker]
    environment: *secret
    volumes: ["tokens:/var/lib/mp"]

  worker-cpu:
    <<: *worker
    profiles: [cpu]
    environment: {<<: *token, MP_CPU: "true"}

  # One container lets the GPUs reach each other directly. The services below isolate them, and use the ring.
  worker-all: {<<: *gpu, profiles: [gpus], environment: {<<: *token, MP_ALL_GPUS: "true"}}

  worker-0: {<<: *gpu, profiles: [gpu1, gpu2, gpu4, gpu8], environment: {<<: *token, MP_GPU: "0"}}
  worker-1: {<<: *gpu, profiles: [gpu2, gpu4, gpu8], environment: {<<: *token, MP_GPU: "1"}}
  worker-2: {<<: *gpu, profiles: [gpu4, gpu8], environment: {<<: *token, MP_GPU: "2"}}
  worker-3: {<<: *gpu, profiles: [gpu4, gpu8], environment: {<<: *token, MP_GPU: "3"}}
  worker-4: {<<: *gpu, profiles: [gpu8], environment: {<<: *token, MP_GPU: "4"}}
  worker-5: {<<: *gpu, profiles: [gpu8], environment: {<<: *token, MP_GPU: "5"}}
  worker-6: {<<: *gpu, profiles: [gpu8], environment: {<<: *token, MP_GPU: "6"}}
  worker-7: {<<: *gpu, profiles: [gpu8], environment: {<<: *token, MP_GPU: "7"}}

volumes:
  packs:
  state:
  tokens:
