// A gRPC server that returns each message in upper case.
const grpc = require("@grpc/grpc-js");

const server = new grpc.Server();
server.register("/pingora/Upper", (call, done) => done(null, call.request.toUpperCase()), Buffer.from, String, "unary");
server.bindAsync("10.79.0.9:50051", grpc.ServerCredentials.createInsecure(), () => {});
