# The image, module, Prometheus job and ports of each service. A test compares them with cluster/host/services.py.
# `public` lists the ports for callers outside Kibubu.
node: {image: node, module: node, job: node, ports: {api: 7111, peer: 7112, metrics: 7113}}
fraud: {image: fraud, module: fraud.serve, job: fraud, ports: {grpc: 7141, metrics: 7143}}
edge: {image: edge, module: ussd_edge, job: ussd_edge, ports: {http: 7151, metrics: 7153}, public: [http]}
sms: {image: edge, module: ussd_edge.sms, job: sms, ports: {metrics: 7163}}
review: {image: fraud, module: console, job: review, ports: {http: 7171, metrics: 7173}, public: [http]}
api: {image: edge, module: api_edge, job: api_edge, ports: {http: 7181, metrics: 7183}, public: [http]}
smpp: {image: edge, module: ussd_edge.smpp, job: smpp, ports: {metrics: 7193}}
connectors: {image: edge, module: connectors, job: connectors, ports: {callbacks: 7145, metrics: 7146}, public: [callbacks]}
