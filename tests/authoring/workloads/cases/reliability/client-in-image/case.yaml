services:
  db:
    image: py:1
    command: python3 -S plain.py /data/log
    volumes: [.:/app, data:/data]
volumes: { data: {} }
x-demi:
  images: [images.tar]
  faults: [pause]
  steps: 250
  workload:
    endpoints: [db]
    client: in-image db python3 -S client.py {host}
    operations: [add, read]
    timeout: 1
