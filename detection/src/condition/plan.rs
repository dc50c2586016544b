//! A graph of all rule conditions in which common subexpressions share a node. It is compiled to a
//! [`super::Program`] for evaluation.

use rustc_hash::FxHashMap;

use super::predicate::Predicate;
use crate::field::{FieldRef, Fields};

/// Index of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) struct NodeId(u32);

/// Index of a test, such as `proc.name = sh`. Tests are the leaves of the graph.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub(crate) struct TestId(u32);

impl NodeId {
    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }
}

impl TestId {
    pub(crate) fn index(self) -> usize {
        self.0 as usize
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub(crate) enum Node {
    And(Box<[NodeId]>),
    Or(Box<[NodeId]>),
    Not(NodeId),
    Test(TestId),
}

/// The tests and nodes of all conditions.
#[derive(Debug, Clone, Default)]
pub(crate) struct Plan {
    nodes: Vec<Node>,
    /// Whether each node is referenced more than once.
    shared: Vec<bool>,
    tests: Vec<Predicate>,
    node_ids: FxHashMap<Node, NodeId>,
    test_ids: FxHashMap<String, TestId>,
}

impl Plan {
    /// Evaluates a condition without optimizations.
    pub(crate) fn holds<F: Fields>(&self, id: NodeId, fields: &F) -> bool {
        match self.node(id) {
            Node::And(parts) => parts.iter().all(|part| self.holds(*part, fields)),
            Node::Or(parts) => parts.iter().any(|part| self.holds(*part, fields)),
            Node::Not(part) => !self.holds(*part, fields),
            Node::Test(test) => self.test(*test).holds(fields),
        }
    }

    /// Calls `visit` with every field in the condition.
    pub(crate) fn visit_fields(&self, id: NodeId, visit: &mut impl FnMut(&FieldRef)) {
        match self.node(id) {
            Node::And(parts) | Node::Or(parts) => parts
                .iter()
                .for_each(|part| self.visit_fields(*part, visit)),
            Node::Not(part) => self.visit_fields(*part, visit),
            Node::Test(test) => self.test(*test).visit_fields(visit),
        }
    }

    pub(crate) fn node(&self, id: NodeId) -> &Node {
        &self.nodes[id.index()]
    }

    pub(crate) fn is_shared(&self, id: NodeId) -> bool {
        self.shared[id.index()]
    }

    pub(crate) fn node_count(&self) -> usize {
        self.nodes.len()
    }

    pub(crate) fn test(&self, id: TestId) -> &Predicate {
        &self.tests[id.index()]
    }

    pub(crate) fn tests(&self) -> impl Iterator<Item = (TestId, &Predicate)> {
        self.tests
            .iter()
            .enumerate()
            .map(|(at, predicate)| (TestId(index(at)), predicate))
    }

    pub(crate) fn all(&mut self, parts: Vec<NodeId>) -> NodeId {
        self.add(Node::And(parts.into()))
    }

    pub(crate) fn any(&mut self, parts: Vec<NodeId>) -> NodeId {
        self.add(Node::Or(parts.into()))
    }

    pub(crate) fn not(&mut self, part: NodeId) -> NodeId {
        self.add(Node::Not(part))
    }

    /// Adds a test, or reuses an existing test with the same `dedup_key`.
    pub(crate) fn add_test(&mut self, dedup_key: Option<String>, predicate: Predicate) -> NodeId {
        let existing = dedup_key
            .as_ref()
            .and_then(|key| self.test_ids.get(key))
            .copied();
        let id = existing.unwrap_or_else(|| {
            let id = TestId(index(self.tests.len()));
            self.tests.push(predicate);
            if let Some(key) = dedup_key {
                self.test_ids.insert(key, id);
            }
            id
        });
        self.add(Node::Test(id))
    }

    fn add(&mut self, node: Node) -> NodeId {
        if let Some(id) = self.node_ids.get(&node) {
            self.shared[id.index()] = true;
            return *id;
        }
        let id = NodeId(index(self.nodes.len()));
        self.nodes.push(node.clone());
        self.shared.push(false);
        self.node_ids.insert(node, id);
        id
    }
}

pub(crate) fn index(length: usize) -> u32 {
    u32::try_from(length).expect("index should fit in a u32")
}
